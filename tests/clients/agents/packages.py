"""Installs the pinned packages once, into the cache. Each function returns at once from its second call on."""

import functools
import os
from pathlib import Path

from harness.processes import ROOT, build_once, run_tool

PINS = Path(__file__).resolve().parent / "pins"

_NPM_OPTIONS = ["--ignore-scripts", "--no-audit", "--no-fund"]
_NOT_PACKED = {"node_modules", "dist", "test", "package-lock.json"}


@functools.cache
def python_with(requirements: Path = PINS / "requirements.txt") -> Path:
    """Returns the interpreter of an environment with these packages. It does not have Rollcall's SDK."""
    install = """
        source "$1/common.sh" && source "$1/python-tools.sh" &&
        make_python "$PWD/environment" && install_packages "$PWD/environment" -r requirements.txt
    """
    command: list[str | Path] = ["bash", "-c", install, "install", ROOT / "scripts/lib"]
    files = {"requirements.txt": requirements.read_text()}
    home = build_once("agents-python", files, lambda directory: run_tool(command, directory))
    return home / "environment/bin/python"


@functools.cache
def node_modules(pins: Path = PINS, checkout: Path = ROOT) -> Path:
    """Returns a `node_modules` with the packages of `pins/package-lock.json`, and the checkout's packed SDK."""
    archive = _packed_sdk(checkout / "sdk/typescript")
    files = {name: (pins / name).read_text() for name in ["package.json", "package-lock.json"]}
    # The archive's path has a digest of the SDK's sources, so a change of these leads to a new installation.
    files["sdk.txt"] = str(archive)

    def install(directory: Path) -> None:
        run_tool(["npm", "ci", *_NPM_OPTIONS], directory)
        run_tool(["npm", "install", "--no-save", *_NPM_OPTIONS, archive], directory)

    return build_once("agents-node", files, install) / "node_modules"


@functools.cache
def go_program(module: Path) -> Path:
    """Returns the program that the files of this folder make."""
    files = {source.name: source.read_text() for source in module.iterdir()}

    def compile_program(directory: Path) -> None:
        run_tool(["go", "vet", "-trimpath", "."], directory)
        run_tool(["go", "build", "-trimpath", "-ldflags=-s", "-o", "program", "."], directory)

    return build_once("agents-go", files, compile_program) / "program"


def _packed_sdk(sdk: Path) -> Path:
    """Packs a copy, by the commands of the SDK's README, so that the checkout stays as it is."""
    files = {}
    for folder, subfolders, names in os.walk(sdk):
        subfolders[:] = set(subfolders) - _NOT_PACKED
        for source in [Path(folder, name) for name in names if name not in _NOT_PACKED and not name.endswith(".tgz")]:
            files[str(source.relative_to(sdk))] = source.read_text()

    def pack(directory: Path) -> None:
        run_tool(["npm", "install", *_NPM_OPTIONS], directory)
        run_tool(["npm", "pack"], directory)

    return next(build_once("agents-sdk", files, pack).glob("rollcall-client-*.tgz"))
