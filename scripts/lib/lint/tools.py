"""Installs and runs the tools, through the functions of the shell scripts in `scripts/lib`."""

from __future__ import annotations

import os
import re
import subprocess
from functools import cache
from pathlib import Path
from typing import NamedTuple

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "rollcall"

# Most tools begin a finding with `PATH:LINE` or `PATH(LINE`.
PATH_FIRST = re.compile(r"(?P<path>.+?)[:(]\d")


class Tool(NamedTuple):
    """Something that a check needs, and a shell command that succeeds if it is there or could be installed."""

    name: str
    installation: str


class Finding(NamedTuple):
    """What a tool says about a file. Without a path, the tool itself has failed, or does not name the file."""

    path: str | None
    text: str


def in_shell(commands: str, *arguments: str) -> list[str]:
    """Returns a command line that runs shell commands, which may call the functions of `scripts/lib`."""
    sources = "".join(f"source scripts/lib/{name}.sh; " for name in ["common", "python-tools", "skips", "typescript"])
    return ["bash", "-euo", "pipefail", "-c", sources + commands, "lint", *arguments]


@cache
def install(tool: Tool) -> bool:
    """Returns whether the tool is there now."""
    return subprocess.run(in_shell(tool.installation), check=False).returncode == 0


def skip(what: str, why: str, kind: str = "tool") -> None:
    """Reports something that is left out."""
    subprocess.run(in_shell('skip_step "$@"', what, why, kind), check=True)


def findings_of(
    command: list[str], pattern: re.Pattern[str] = PATH_FIRST, continued: str = " ", notice: str | None = None
) -> list[Finding]:
    """Runs a tool that prints nothing but findings.

    The pattern finds the path in the first line of each. Further lines begin with a character of `continued`.
    Output that contains `notice` has findings even if the tool succeeds.
    """
    result = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if result.returncode == 0 and not (notice and notice in result.stdout):
        return []
    findings = []
    output = result.stdout.strip() or f"it ended with status {result.returncode}"
    for text in re.split(rf"\n+(?![\n{re.escape(continued)}])", output):
        found = pattern.match(text)
        path = os.path.relpath(found["path"]) if found and Path(found["path"]).is_file() else None
        findings.append(Finding(path, text))
    return findings
