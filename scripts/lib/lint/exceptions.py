"""The list of exceptions, which only shrinks.

An entry must stand in every version of the list that was ever committed, under one of the names that its file has
had. So nobody can add an entry, or bring back one that was removed.
"""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path
from typing import NamedTuple

from repository import git, has_history
from tools import skip

LIST = "scripts/lib/lint/exceptions.txt"


class Entry(NamedTuple):
    """A file, and one check whose findings in it do not count."""

    path: str
    check: str


def parse(text: str) -> set[Entry]:
    """Reads a version of the list. Each line has a path and the names of checks."""
    lines = [line.split() for line in text.splitlines() if line.strip() and not line.startswith("#")]
    return {Entry(path, check) for path, *checks in lines for check in checks or ["no check"]}


def entries() -> set[Entry]:
    """Returns the entries in the working tree."""
    return parse(Path(LIST).read_text())


def paths_of(check: str) -> set[str]:
    """Returns the files that are excepted from a check."""
    return {entry.path for entry in entries() if entry.check == check}


def committed_versions() -> dict[str, set[Entry]]:
    """Returns the list as each commit left it that changed it, from the newest to the oldest."""
    log = git("log", "--follow", "--diff-filter=d", "--format=%H", "--name-only", "--", LIST)
    changes = re.findall(r"^([0-9a-f]+)\n\n(.+)$", log, re.MULTILINE)
    return {commit: parse(git("show", f"{commit}:{path}")) for commit, path in changes}


@cache
def renames_since(commit: str) -> list[list[str]]:
    """Returns the old and the new path of each rename, from the newest to the oldest."""
    only_renames = ["--find-renames", "--diff-filter=R", "--name-status"]
    lines = git("diff", *only_renames, "HEAD") + git("log", *only_renames, "--format=", f"{commit}..HEAD")
    return [line.split("\t")[1:] for line in lines.splitlines() if line]


def stood_in(version: set[Entry], entry: Entry, first_commit: str) -> bool:
    """Whether a version of the list has this entry, under today's name of its file or under an earlier one."""
    if entry in version:
        return True
    names = {entry.path}
    for old_path, new_path in renames_since(first_commit):
        if new_path in names:
            names.add(old_path)
    return any(Entry(name, entry.check) in version for name in names)


def faults(possible: set[Entry]) -> list[str]:
    """Returns a complaint for each entry that is new, or is not among the `possible` ones."""
    listed = entries()
    complaints = [
        f"{path}: there is no such file for {check} to check, so remove that from {LIST}"
        for path, check in sorted(listed - possible)
    ]
    if not has_history():
        skip("the check that the list of exceptions has not grown", "this copy lacks the history", kind="history")
        return complaints
    versions = committed_versions()
    commits = list(versions)
    return complaints + [
        f"{entry.path}: {LIST} only shrinks, so mend what {entry.check} finds. If you moved it, tell git."
        for entry in sorted(listed & possible)
        if not all(stood_in(version, entry, commits[-1]) for version in versions.values())
    ]
