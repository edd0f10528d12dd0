"""The files of the repository, and their languages."""

from __future__ import annotations

import re
import subprocess
import tempfile
from enum import Enum, auto
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[3]


class Language(Enum):
    """A language that has checks. Java and Go are checked where they are built."""

    RUST = auto()
    PYTHON = auto()
    TYPESCRIPT = auto()
    JAVASCRIPT = auto()
    SHELL = auto()


SUFFIXES = {
    Language.RUST: (".rs",),
    Language.PYTHON: (".py", ".pyi"),
    Language.TYPESCRIPT: (".ts", ".mts", ".cts", ".tsx"),
    Language.JAVASCRIPT: (".js", ".mjs", ".cjs", ".jsx"),
    Language.SHELL: (".sh", ".bash"),
}

# How a script without such a suffix begins. One that is only sourced has a directive among its first comments.
BEGINNINGS = {
    Language.PYTHON: re.compile(rb"#!.*\b(python|uv run)"),
    Language.SHELL: re.compile(rb"#!.*\b(ba|da|k)?sh\b|(#.*\n|\n)*# *shellcheck .*\bshell="),
}


class File(NamedTuple):
    """A file, with its path from the root of the repository."""

    path: str
    language: Language | None

    @property
    def is_test(self) -> bool:
        """Whether the file lies below a folder of tests."""
        return not {"test", "tests"}.isdisjoint(Path(self.path).parent.parts)


def classify(path: str) -> File:
    """Finds the language of a file, which may have been deleted."""
    for language, suffixes in SUFFIXES.items():
        if path.endswith(suffixes):
            return File(path, language)
    if Path(path).is_file():
        with Path(path).open("rb") as file:
            beginning = file.read(4096)
        for language, pattern in BEGINNINGS.items():
            if pattern.match(beginning):
                return File(path, language)
    return File(path, None)


def git(*arguments: str) -> str:
    """Returns what git prints."""
    return subprocess.check_output(["git", "-c", "core.quotePath=false", *arguments], text=True)


def has_history() -> bool:
    """Whether this is a whole clone, and neither an archive nor a shallow one."""
    return Path(".git").exists() and git("rev-parse", "--is-shallow-repository").strip() == "false"


def all_files() -> list[File]:
    """Returns the files that git tracks or would add."""
    list_files = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    if Path(".git").exists():
        listed = git(*list_files)
    else:
        # In an archive, an empty repository lets git apply .gitignore.
        with tempfile.TemporaryDirectory() as empty:
            git("init", "--quiet", "--bare", empty)
            listed = git(f"--git-dir={empty}", "--work-tree=.", *list_files)
    paths = sorted(set(listed.split("\0")))
    return [classify(path) for path in paths if Path(path).is_file() and not Path(path).is_symlink()]
