"""Which tool checks which files."""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import clippy
import exceptions
from repository import ROOT, File, Language
from tools import CACHE, Finding, Tool, findings_of, in_shell

PYTHON_TOOLS = Tool("ruff, mypy and basedpyright", "want_python_sdk_tools; has_python_tools python-sdk")
SEARCH_PACKAGES = Tool("the packages of examples/search", "want_search_packages; has_python_tools search")
TYPESCRIPT_TOOLS = Tool("Biome, Deno and tsc", "want_typescript_tools; has_typescript_tools")
SHELLCHECK = Tool("ShellCheck", "want_shellcheck; has_python_tools shellcheck")

PYTHON_BIN = CACHE / "python-sdk/bin"
PYTHON_SDK = "sdk/python/"
PYPROJECT = "sdk/python/pyproject.toml"
TYPESCRIPT_SDK = "sdk/typescript/"
SEARCH_EXAMPLE = "examples/search/"
CONSOLE = "crates/server/src/protocols/console/"
SITE = "scripts/lib/site/"

# Tests need no annotations. These have them, and so they must be right.
TYPED_TESTS = (
    PYTHON_SDK,
    *(f"tests/{name}/" for name in ["clients", "comparison", "consul", "contract", "drill", "kubernetes"]),
)

# Linted in the gate's step for the archives of the Rust SDK, which alone can compile it.
RUST_SDK_PROGRAM = "scripts/lib/rust-sdk/program.rs"


class Check(NamedTuple):
    """One tool, and the files that it checks."""

    # As in the list of exceptions.
    name: str
    # If one cannot be installed, the check is skipped. The checks of Rust name none, so they fail instead.
    tools: list[Tool]
    covers: Callable[[File], bool]
    run: Callable[[list[str]], list[Finding]]
    # A change below one of these paths can cause findings in any file.
    depends_on: tuple[str, ...] = ()
    # A change of one file can cause findings in the other files of its group.
    group_of: Callable[[str], str] = lambda path: path
    # Such a check runs only on the whole repository.
    needs_build: bool = False


def written_in(*languages: Language) -> Callable[[File], bool]:
    """Covers all files in these languages."""
    return lambda file: file.language in languages


def one_group(_path: str) -> str:
    """Puts all files of a check into one group."""
    return ""


def rustfmt(paths: list[str]) -> list[Finding]:
    """Checks each file by itself. `cargo fmt` misses what a macro declares, and files outside the workspace."""
    command = 'need_cargo; rustfmt --edition 2024 --check --color never --config skip_children=true "$@"'
    return findings_of(in_shell(command, *paths), re.compile(r"Diff in (?P<path>.+?):\d"), continued=" +-")


def ruff(*arguments: str) -> Callable[[list[str]], list[Finding]]:
    """Runs ruff with the rules of `ruff.toml`."""
    command = [str(PYTHON_BIN / "ruff"), *arguments, "--quiet", "--no-cache", "--output-format", "concise"]
    return lambda paths: findings_of([*command, *paths])


def is_formatted_by_ruff(file: File) -> bool:
    """Whether a file is Python, or a page with examples in Python."""
    path = Path(file.path)
    has_examples = path.suffix == ".md" and path.is_file() and "```py" in path.read_text()
    return file.language is Language.PYTHON or has_examples


def is_typed_python(file: File) -> bool:
    """Whether a file is Python that must have annotations."""
    return file.language is Language.PYTHON and (not file.is_test or file.path.startswith(TYPED_TESTS))


def python_program_of(path: str) -> str:
    """Returns the folder from which a file's imports begin. In different folders, modules may have the same name."""
    if path.startswith(PYTHON_SDK):
        return PYTHON_SDK
    return str(next((folder for folder in Path(path).parents if not (folder / "__init__.py").exists()), "."))


def mypy(environment: str) -> Callable[[list[str]], list[Finding]]:
    """Runs mypy on each program, with the packages of this environment."""
    # What mypy found out about the packages also holds for the next checkout.
    cache = Path(os.environ.get("MYPY_CACHE_DIR", CACHE)) / environment / "mypy"
    command = ["env", f"MYPYPATH={PYTHON_SDK}src", str(PYTHON_BIN / "mypy"), "--config-file", PYPROJECT]
    command += ["--cache-dir", str(cache), "--python-executable", str(CACHE / environment / "bin/python")]
    command += ["--scripts-are-modules", "--follow-imports", "silent", "--no-error-summary"]

    def run(paths: list[str]) -> list[Finding]:
        # An excepted module may lack annotations, and that is not the fault of its callers. All programs get the same
        # options, because mypy discards its cache when these change.
        untyped = [f"--untyped-calls-exclude={Path(path).stem}" for path in sorted(exceptions.paths_of("mypy"))]
        findings = []
        for program in sorted(set(map(python_program_of, paths))):
            modules = [path for path in paths if python_program_of(path) == program]
            findings += findings_of([*command, *untyped, *modules])
        return findings

    return run


def basedpyright(paths: list[str]) -> list[Finding]:
    """Checks the SDK with the other type checker that its users have."""
    options = ["--project", PYPROJECT, "--pythonpath", str(PYTHON_BIN / "python")]
    return findings_of([str(PYTHON_BIN / "basedpyright"), *options, *paths])


def with_typescript_tools(*command: str) -> list[str]:
    """Returns a command line that runs one of the tools of the TypeScript SDK."""
    return in_shell('NO_COLOR=1 with_typescript_tools "$@"', *command)


def is_for_biome(file: File) -> bool:
    """Whether a file is TypeScript or JavaScript, or one of the SDK's manifests."""
    is_manifest = file.path.startswith(TYPESCRIPT_SDK) and file.path.endswith((".json", ".jsonc"))
    return is_manifest or file.language in (Language.TYPESCRIPT, Language.JAVASCRIPT)


def biome(paths: list[str]) -> list[Finding]:
    """Checks lints and format. The console keeps its dense format, because nodes send it as it is written."""
    options = ["--config-path", "biome.json", "--error-on-warnings"]
    options += ["--max-diagnostics=none", "--reporter=github"]
    in_console = [path for path in paths if path.startswith(CONSOLE)]
    elsewhere = [path for path in paths if not path.startswith(CONSOLE)]
    findings = []
    for action, files in [("lint", in_console), ("check", elsewhere)]:
        if files:
            # From a folder above it, Biome takes the configuration for a nested one, and refuses it.
            command = in_shell('NO_COLOR=1 in_typescript_sdk biome "$@"', action, *options)
            command += [str(ROOT / path) for path in files]
            # Biome reports some of its recommended rules only as notices, and then succeeds.
            said = findings_of(command, re.compile(r"::\w+ title=.*?,file=(?P<path>.+?),line="), notice="::notice ")
            # No option turns off the summary that follows the findings.
            findings += [finding for finding in said if "emitted while running checks" not in finding.text] or said
    return findings


def is_for_browsers(file: File) -> bool:
    """Whether a file is JavaScript of the console or the site."""
    return file.language is Language.JAVASCRIPT and file.path.startswith((CONSOLE, SITE))


def tsc(paths: list[str]) -> list[Finding]:
    """Checks JavaScript with the types of the DOM."""
    options = ["--allowJs", "--checkJs", "--noEmit", "--pretty", "false", "--skipLibCheck"]
    options += ["--target", "esnext", "--module", "esnext", "--moduleResolution", "bundler"]
    return findings_of(with_typescript_tools("tsc", *options, *paths))


def is_for_deno(file: File) -> bool:
    """Whether a file is TypeScript, or JavaScript for Node that is no test."""
    is_javascript_source = file.language is Language.JAVASCRIPT and not file.is_test
    return file.language is Language.TYPESCRIPT or (is_javascript_source and not is_for_browsers(file))


def deno(paths: list[str]) -> list[Finding]:
    """Checks types with Deno, because it brings those of Node's modules."""
    options = ["--quiet", "--sloppy-imports", "--no-lock", "--no-remote", "--no-npm"]
    in_sdk = [path for path in paths if path.startswith(f"{TYPESCRIPT_SDK}src/")]
    elsewhere = [path for path in paths if path not in in_sdk]
    findings = []
    for configuration, files in [
        (f"{TYPESCRIPT_SDK}tsconfig.json", in_sdk),
        ("scripts/lib/lint/deno.json", elsewhere),
    ]:
        if files:
            findings += findings_of(
                with_typescript_tools("deno", "check", *options, "--config", configuration, *files)
            )
    return findings


def shellcheck(paths: list[str]) -> list[Finding]:
    """Follows `source` from the root of the repository, and from the folder of the script."""
    options = ["--external-sources", "--source-path=SCRIPTDIR", "--format=gcc"]
    return findings_of([str(CACHE / "shellcheck/bin/shellcheck"), *options, *paths])


# The slow ones come first, because they run side by side.
CHECKS = [
    Check(
        "mypy",
        [PYTHON_TOOLS],
        covers=lambda file: is_typed_python(file) and not file.path.startswith(SEARCH_EXAMPLE),
        run=mypy("python-sdk"),
        depends_on=(PYPROJECT, f"{PYTHON_SDK}src/"),
        group_of=python_program_of,
    ),
    Check(
        "basedpyright",
        [PYTHON_TOOLS],
        covers=lambda file: file.language is Language.PYTHON and file.path.startswith(PYTHON_SDK),
        run=basedpyright,
        depends_on=(PYPROJECT,),
        group_of=one_group,
    ),
    Check("shellcheck", [SHELLCHECK], covers=written_in(Language.SHELL), run=shellcheck),
    Check(
        "clippy",
        [],
        covers=lambda file: file.language is Language.RUST and file.path != RUST_SDK_PROGRAM,
        run=clippy.run,
        needs_build=True,
    ),
    Check("rustfmt", [], covers=written_in(Language.RUST), run=rustfmt, depends_on=("rustfmt.toml",)),
    Check(
        "mypy-search",
        [PYTHON_TOOLS, SEARCH_PACKAGES],
        covers=lambda file: is_typed_python(file) and file.path.startswith(SEARCH_EXAMPLE),
        run=mypy("search"),
        group_of=one_group,
    ),
    Check("tsc", [TYPESCRIPT_TOOLS], covers=is_for_browsers, run=tsc, group_of=one_group),
    Check(
        "deno",
        [TYPESCRIPT_TOOLS],
        covers=is_for_deno,
        run=deno,
        depends_on=(f"{TYPESCRIPT_SDK}tsconfig.json", "scripts/lib/lint/deno.json"),
        group_of=one_group,
    ),
    Check("biome", [TYPESCRIPT_TOOLS], covers=is_for_biome, run=biome, depends_on=(f"{TYPESCRIPT_SDK}biome.json",)),
    Check(
        "ruff-check",
        [PYTHON_TOOLS],
        covers=lambda file: file.language is Language.PYTHON or Path(file.path).name == "pyproject.toml",
        run=ruff("check"),
        depends_on=(PYPROJECT, "ruff.toml"),
    ),
    Check(
        "ruff-format",
        [PYTHON_TOOLS],
        covers=is_formatted_by_ruff,
        run=ruff("format", "--check"),
        depends_on=(PYPROJECT, "ruff.toml"),
    ),
]
