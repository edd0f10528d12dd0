"""The last release. Its program is where the gate's tests of compatibility find it, and the rest is in git."""

import functools
import lzma
import os
from pathlib import Path

from harness.manual import Manual
from harness.processes import CACHE, ROOT, FailedError, build_once, run_tool

VERSION = "0.6"
COMMIT = "ec0e6e57"


@functools.cache
def program() -> Path:
    """Returns the release's `rollcall`, from the cache or from the folder that `GATE_RELEASES` names."""
    target = Path(os.environ.get("CARGO_TARGET_DIR", CACHE.parent / "target"))
    built = target / "tmp" / f"rollcall-{COMMIT}"
    if built.is_file():
        return built
    releases = os.environ.get("GATE_RELEASES")
    archive = ROOT / (releases or "") / COMMIT / "rollcall-linux-x86_64.xz"
    if not releases or not archive.is_file():
        raise FailedError(
            f"the program of {VERSION} is missing; `scripts/release/build-release` builds it, "
            f"or set GATE_RELEASES to a folder that has {COMMIT}/{archive.name}"
        )

    def unpack(directory: Path) -> None:
        (directory / "rollcall").write_bytes(lzma.decompress(archive.read_bytes()))
        (directory / "rollcall").chmod(0o755)

    return build_once("release-program", {"commit": COMMIT}, unpack) / "rollcall"


@functools.cache
def checkout() -> Path:
    """Returns a folder that has the release's `sdk`."""

    def extract(directory: Path) -> None:
        try:
            run_tool(["git", "archive", "--output", directory / "sdk.tar", COMMIT, "sdk"], ROOT)
        except FailedError as error:
            remedy = "use a clone with the whole history (git fetch --unshallow)"
            raise FailedError(f"this checkout lacks commit {COMMIT} of {VERSION}; {remedy}\n{error}") from None
        run_tool(["tar", "-xf", "sdk.tar"], directory)

    return build_once("release-sdks", {"commit": COMMIT}, extract)


def block(name: str) -> str:
    """Returns a block of the pages of the release's SDKs."""
    return Manual(checkout() / "docs").block(name, is_secure=True)
