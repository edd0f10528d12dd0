"""Programs of users, as processes that the tests start and signal."""

import os
import signal
import subprocess
import sys
from collections.abc import Generator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path

from .manual import ROOT

PROGRAMS = Path(__file__).parent.parent / "programs"


class Program:
    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self.process = process

    def wait_for(self, text: str) -> str:
        """Reads lines until one contains this text, and returns it."""
        assert self.process.stdout is not None
        seen = []
        for line in map(bytes.decode, self.process.stdout):
            if text in line:
                return line.strip()
            seen.append(line)
        raise AssertionError(f"the program never printed {text!r}, but: {''.join(seen)}")

    def signal(self, number: signal.Signals) -> None:
        self.process.send_signal(number)

    def finish(self) -> tuple[int, str]:
        """Waits for the end, and returns the status and the rest of the output."""
        output, _ = self.process.communicate(timeout=150)
        return self.process.returncode, output.decode()


def run(
    name: str | Path, endpoints: Sequence[str], *arguments: str, **variables: str
) -> AbstractContextManager[Program]:
    """Runs a program of the directory `programs`, or one with its path."""
    return run_command([sys.executable, str(PROGRAMS / name), *arguments], endpoints, variables)


def node_command(code: str) -> list[str]:
    """Returns the command that runs this JavaScript with the TypeScript SDK. `NODE_BIN` names the program `node`."""
    sdk = (ROOT / "sdk/typescript/dist/index.js").as_uri()
    return [os.environ["NODE_BIN"], "--input-type=module", "--eval", code.replace("rollcall-client", sdk)]


@contextmanager
def run_command(
    command: Sequence[str], endpoints: Sequence[str], variables: Mapping[str, str], files: Sequence[int] = ()
) -> Generator[Program]:
    """Runs any command, which inherits these open files."""
    settings = {
        "ROLLCALL_ENDPOINTS": ",".join(endpoints),
        "PYTHONUNBUFFERED": "1",
        # Python warns about each fork of a program with threads.
        "PYTHONWARNINGS": "ignore::DeprecationWarning",
        **variables,
    }
    # The program gets a process group of its own, so that its children end with it.
    process = subprocess.Popen(
        command,
        env={**os.environ, **settings},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        # `communicate` reads the pipe itself, and would miss the lines that `wait_for` had left in a buffer.
        bufsize=0,
        pass_fds=files,
        start_new_session=True,
    )
    try:
        yield Program(process)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.communicate()
