"""Ports, child processes, and waiting for a condition."""

import contextlib
import fcntl
import hashlib
import http.client
import itertools
import os
import shutil
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
CACHE = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "rollcall/clients"

DEADLINE_S = 180
"""For conditions that no promise bounds, such as the start of a JVM beside ten others."""

_FOREIGN_SETTINGS = ("ROLLCALL_", "CONSUL_", "EUREKA_", "SPRING_", "GRPC_", "OTEL_", "HTTP_PROXY", "HTTPS_PROXY")

_NO_CLOUD = {"METADATA_SERVER_DETECTION": "none", "GCE_METADATA_HOST": "127.0.0.1:0"}
"""gRPC brings Google's libraries, which must not look for a metadata server."""

_reservations: list[socket.socket] = []
_port_numbers = itertools.count(os.getpid() * 37)
_started: list[Process] = []
_is_interrupted = threading.Event()


class FailedError(Exception):
    """A scenario or a build cannot go on. The message says why."""


def wait_for(seconds: float) -> None:
    """Lets time pass, where time is the condition."""
    if _is_interrupted.wait(max(seconds, 0)):
        raise FailedError("the run was interrupted")


def until[T](expectation: str, check: Callable[[], T | None], deadline_s: float = DEADLINE_S) -> T:
    """Repeats the check until its result is true, and returns that. An error of the network counts as false."""
    end = time.monotonic() + deadline_s
    while True:
        last_error = ""
        try:
            if result := check():
                return result
        except (OSError, http.client.HTTPException) as error:
            last_error = f" ({error})"
        if time.monotonic() > end:
            raise FailedError(f"waited {deadline_s:.0f} s in vain until {expectation}{last_error}")
        wait_for(0.25)


def comes_true(check: Callable[[], object], deadline_s: float) -> bool:
    """As `until`, for a scenario that goes on either way."""
    end = time.monotonic() + deadline_s
    while not check():
        if time.monotonic() > end:
            return False
        wait_for(0.25)
    return True


def reserve_port(*, for_udp: bool = False) -> int:
    """Reserves a TCP port of loopback by the UDP port of the same number, as the other tests of clusters do.

    A server for UDP needs that port itself, and so must start at once.
    """
    for _ in range(15_000):
        port = 15_000 + next(_port_numbers) % 15_000
        reservation = socket.socket(type=socket.SOCK_DGRAM)
        with contextlib.suppress(OSError):
            reservation.bind(("127.0.0.1", port))
            socket.create_server(("127.0.0.1", port)).close()
            if for_udp:
                reservation.close()
            _reservations.append(reservation)
            return port
        reservation.close()
    raise FailedError("no port is free")


def is_listening(port: int) -> bool:
    """Whether a port of loopback accepts connections."""
    with socket.socket() as connection:
        connection.settimeout(2)
        return connection.connect_ex(("127.0.0.1", port)) == 0


def clean_environment(variables: Mapping[str, str]) -> dict[str, str]:
    """Returns these variables and the user's, without any that could lead a client to another registry."""
    inherited = {name: value for name, value in os.environ.items() if not name.upper().startswith(_FOREIGN_SETTINGS)}
    return {**inherited, "ROLLCALL_CLIENT_CONFIG": os.devnull, **_NO_CLOUD, **variables}


def run_tool(command: Sequence[str | Path], directory: Path) -> str:
    """Runs a compiler or a package manager with a low priority and the user's settings. Returns its output."""
    words = [str(word) for word in command]
    result = subprocess.run(
        ["nice", "-n", "15", *words], cwd=directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )
    if result.returncode != 0:
        raise FailedError(f"`{' '.join(words)}` failed in {directory}:\n{result.stdout[-4000:]}")
    return result.stdout


def build_once(name: str, files: Mapping[str, str], build: Callable[[Path], object]) -> Path:
    """Returns a folder of the cache with these texts, in which `build` has succeeded, now or in an earlier run."""
    digest = hashlib.sha256(repr(sorted(files.items())).encode()).hexdigest()[:12]
    directory = CACHE / "builds" / f"{name}-{digest}"
    directory.parent.mkdir(parents=True, exist_ok=True)
    with (directory.parent / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (directory / "built").exists():
            shutil.rmtree(directory, ignore_errors=True)
            for path, text in files.items():
                (directory / path).parent.mkdir(parents=True, exist_ok=True)
                (directory / path).write_text(text)
            build(directory)
            (directory / "built").touch()
    return directory


@dataclass(frozen=True)
class Launch:
    """How to start a program."""

    command: Sequence[str | Path]
    variables: Mapping[str, str] = field(default_factory=dict)


class Process:
    """A child process. It runs in the folder of its log, and all its output is appended to that file."""

    def __init__(self, launch: Launch, log: Path) -> None:
        wait_for(0)
        self.log = log
        with log.open("ab") as output:
            self._child = subprocess.Popen(
                launch.command,
                cwd=log.parent,
                env=clean_environment(launch.variables),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        _started.append(self)

    @property
    def pid(self) -> int:
        """The id of the first process."""
        return self._child.pid

    @property
    def exit_code(self) -> int | None:
        """That of the first process, once it has ended. It is negative if a signal ended the process."""
        return self._child.poll()

    def has_ended(self) -> bool:
        """Whether the first process has ended."""
        return self._child.poll() is not None

    def send(self, number: signal.Signals) -> None:
        """Sends a signal to the first process alone, as a service manager should."""
        self._child.send_signal(number)

    def wait_until_listening(self, port: int) -> None:
        """Fails at once if the process ends instead."""
        until(f"{self.log.stem} listens", lambda: self.has_ended() or is_listening(port))
        if self.has_ended():
            raise FailedError(f"{self.log.stem} ended with code {self._child.returncode}; see {self.log}")

    def terminate(self) -> None:
        """Sends SIGTERM, and waits until the process has ended."""
        self.send(signal.SIGTERM)
        until(f"{self.log.stem} has ended after SIGTERM", self.has_ended)

    def kill(self) -> None:
        """Ends the process and its descendants without a warning, as the loss of their machine would."""
        if not self.has_ended():
            for pid in _family_of(self.pid):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
        self._child.wait()


def _family_of(pid: int) -> list[int]:
    """Parents come first, so that none can report the death of its child."""
    family = [pid]
    with contextlib.suppress(OSError):
        for children in Path(f"/proc/{pid}/task").glob("*/children"):
            for child in children.read_text().split():
                family += _family_of(int(child))
    return family


def kill_all() -> None:
    """Ends every process that this run has started, and makes all waits fail. Call it last, also after an error."""
    _is_interrupted.set()
    for process in _started:
        process.kill()
