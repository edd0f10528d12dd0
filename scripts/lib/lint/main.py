"""The program behind `scripts/tools/lint`.

`repository.py` finds the files and their languages, `checks.py` says which tool checks which of them, and
`exceptions.py` keeps the list of exceptions from growing. It needs only Python's standard library.
"""

from __future__ import annotations

import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import exceptions
from checks import CHECKS, Check
from repository import ROOT, File, all_files, classify
from tools import Finding, install, skip


def select(check: Check, files: list[File], named: list[File] | None) -> list[str]:
    """Returns the paths that a check must see. Without `named` files, these are all that it covers."""
    covered = [file.path for file in files if check.covers(file)]
    if named is None:
        return covered
    if check.needs_build:
        return []
    if any(file.path.startswith(check.depends_on) for file in named):
        return covered
    groups = {check.group_of(file.path) for file in named if check.covers(file)}
    return [path for path in covered if check.group_of(path) in groups]


def judge(check: Check, paths: list[str], findings: list[Finding]) -> list[str]:
    """Returns the findings that have no exception, and a complaint for each exception that is no longer needed."""
    excepted = exceptions.paths_of(check.name)
    faults = [finding.text for finding in findings if finding.path not in excepted]
    faulty_paths = {finding.path for finding in findings}
    # A tool that failed as a whole says nothing about single files.
    if None not in faulty_paths:
        clean_paths = sorted(excepted.intersection(paths) - faulty_paths)
        faults += [
            f"{path}: it passes {check.name} now, so remove that from {exceptions.LIST}" for path in clean_paths
        ]
    return faults


def report(title: str, faults: list[str]) -> bool:
    """Prints the result of one check, and returns whether it passed."""
    print("\n".join([f"{'FAILED' if faults else 'ok':6} {title}", *faults]), flush=True)
    return not faults


def run(check: Check, paths: list[str]) -> bool:
    """Runs one check, and returns whether it passed."""
    began = time.monotonic()
    faults = judge(check, paths, check.run(paths))
    count = "1 file" if len(paths) == 1 else f"{len(paths)} files"
    return report(f"{check.name}: {count} in {time.monotonic() - began:.0f} s", faults)


def main(arguments: list[str]) -> bool:
    """Runs every check that has something to see, also after one has failed. Returns whether all passed."""
    # Only the folder is resolved, because the file itself may be a link.
    named_paths = [os.path.relpath(path.parent.resolve() / path.name, ROOT) for path in map(Path, arguments)]
    os.chdir(ROOT)
    files = all_files()
    named = [classify(path) for path in named_paths] or None

    work = []
    for check in CHECKS:
        if not (paths := select(check, files, named)):
            continue
        if missing := [tool.name for tool in check.tools if not install(tool)]:
            skip(f"the check {check.name}", f"not installed: {', '.join(missing)}")
        else:
            work.append((check, paths))

    possible = {exceptions.Entry(file.path, check.name) for check in CHECKS for file in files if check.covers(file)}
    results = [report("the list of exceptions", exceptions.faults(possible))]
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        results += pool.map(lambda job: run(*job), work)
    return all(results)


if __name__ == "__main__":
    sys.exit(0 if main(sys.argv[1:]) else 1)
