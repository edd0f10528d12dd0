"""Reads Clippy's results from the quick build, in which `scripts/lib/lint-rustc` runs it."""

from __future__ import annotations

import filecmp
import json
import os
import subprocess
from pathlib import Path
from typing import Any

from tools import Finding, in_shell

BUILD = "prepare_quick_build >&2; cargo build --workspace --all-targets --locked --message-format json"

UNSEEN = (
    "Clippy does not see this file, because no target of the workspace compiles it with its tests. "
    "Declare it as a module or as a target of a crate in the workspace, or delete it."
)


def dep_info_of(artifact: dict[str, Any]) -> list[Path]:
    """Returns the compiler's list of sources for this very artifact. The target directory also has stale lists."""
    built = Path(artifact["filenames"][0])
    if artifact["profile"]["test"] or artifact["target"]["kind"] == ["custom-build"]:
        return [built.with_suffix(".d")]
    if artifact["target"]["kind"] != ["example"]:
        return []
    # For an example, cargo names only its copy in PROFILE/examples.
    candidates = built.parent.parent.glob(f"build/*/*/out/{artifact['target']['name'].replace('-', '_')}.d")
    return [path for path in candidates if path.with_suffix("").exists() and filecmp.cmp(path.with_suffix(""), built)]


def linted_sources(dep_info: Path) -> set[str]:
    """Returns the sources in a list of the compiler, if Clippy took part."""
    text = dep_info.read_text()
    if "# env-dep:CLIPPY_ARGS" not in text:
        return set()
    return {os.path.relpath(line[:-1].replace("\\ ", " ")) for line in text.splitlines() if line.endswith(":")}


def run(paths: list[str]) -> list[Finding]:
    """Returns the build's warnings, which cargo repeats if it is up to date, and the files that Clippy missed."""
    build = subprocess.run(in_shell(BUILD), stdout=subprocess.PIPE, text=True, check=False)
    findings = []
    linted: set[str] = set()
    for line in build.stdout.splitlines():
        event = json.loads(line)
        if event["reason"] == "compiler-message" and event["message"]["level"] in ("warning", "error"):
            # No exception applies, because the gate's build fails on any warning.
            findings.append(Finding(None, event["message"]["rendered"].rstrip()))
        elif event["reason"] == "compiler-artifact" and event["package_id"].startswith("path+"):
            linted.update(*map(linted_sources, dep_info_of(event)))
    # A library is compiled twice, with and without its tests.
    findings = list(dict.fromkeys(findings))
    if build.returncode != 0:
        return [*findings, Finding(None, "the workspace does not build")]
    return findings + [Finding(path, f"{path}: {UNSEEN}") for path in paths if path not in linted]
