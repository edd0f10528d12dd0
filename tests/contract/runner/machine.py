"""What scenarios need of this machine: addresses, processes, DNS names, and patience."""

import asyncio
import contextlib
import itertools
import os
import socket
import subprocess
import time
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path

DEADLINE = 60
"""Seconds for one condition. That is far longer than any takes."""

DNS_NAME = "nodes.internal"

_reservations: list[socket.socket] = []
_hosts = (f"127.77.{number // 250}.{number % 250 + 1}" for number in itertools.count())


class MissingError(Exception):
    """The machine cannot run the scenario."""


class NotYetError(Exception):
    """A condition does not hold, but may later."""


def expect(holds: object, otherwise: str) -> None:
    """Unlike `assert`, it lets `until` try again."""
    if not holds:
        raise NotYetError(otherwise)


async def until[T](check: Callable[[], Awaitable[T]]) -> T:
    """Repeats the check until it passes, and returns its result."""
    end = time.monotonic() + DEADLINE
    while True:
        try:
            return await check()
        except NotYetError, OSError, EOFError:
            if time.monotonic() > end:
                raise
        await asyncio.sleep(0.25)


def is_busy() -> bool:
    """Observes for a moment whether threads queue for the processors. The load average would lag by a minute."""
    runnable = []
    for _ in range(10):
        time.sleep(0.03)
        runnable.append(int(Path("/proc/loadavg").read_text().split()[3].partition("/")[0]) - 1)
    return sum(runnable) / len(runnable) > 2 * (os.cpu_count() or 1)


def new_host() -> str:
    """Each server has its own loopback address, because all addresses of a DNS name share one port."""
    return next(_hosts)


def reserve_port() -> int:
    """Reserves a TCP port by the UDP port of the same number, as the other tests of clusters do."""
    for step in range(15_000):
        port = 15_000 + (os.getpid() * 37 + step) % 15_000
        reservation = socket.socket(type=socket.SOCK_DGRAM)
        with contextlib.suppress(OSError):
            reservation.bind(("127.0.0.1", port))
            socket.create_server(("127.0.0.1", port)).close()
            _reservations.append(reservation)
            return port
        reservation.close()
    raise AssertionError("no port is free")


class Processes:
    """The processes of one scenario. They run in its directory, and end with it or with the runner."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._started: list[asyncio.subprocess.Process] = []
        self._namespace: list[str] = []

    async def start(
        self, log: str, command: list[str], variables: Mapping[str, str] = {}
    ) -> asyncio.subprocess.Process:
        """Starts a program with pipes for its input and output. It gets none of the user's settings."""
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("ROLLCALL_", "OTEL_"))}
        with (self.directory / f"{log}.log").open("ab") as errors:
            process = await asyncio.create_subprocess_exec(
                *(*self._namespace, "setpriv", "--pdeathsig", "KILL", *command),
                cwd=self.directory,
                env={**inherited, "ROLLCALL_CLIENT_CONFIG": os.devnull, **variables},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
            )
        self._started.append(process)
        return process

    async def run(self, *command: str) -> None:
        """Runs a short command, which must succeed."""
        process = await self.start("operator", list(command))
        await process.communicate()
        assert process.returncode == 0, f"`{' '.join(command)}` failed"

    async def resolve(self, hosts: list[str], servers: dict[str, str]) -> None:
        """Lets the DNS name lead to these hosts, and each server's name to its own, for all later processes."""
        names = [*((DNS_NAME, host) for host in hosts), *servers.items()]
        path = self.directory / "hosts"
        path.touch()
        # A mount keeps to its file. One write of a fixed length changes that file without ever emptying it.
        with path.open("r+") as file:
            file.write("".join(f"{host} {name}\n" for name, host in names).ljust(500, "\n"))
        if self._namespace:
            # A client may use the old addresses for one more second.
            await asyncio.sleep(1.5)
            return
        # No name server must be asked if the name is missing.
        (self.directory / "nsswitch.conf").write_text("hosts: files\n")
        mounts = "mount -n --bind hosts /etc/hosts && mount -n --bind nsswitch.conf /etc/nsswitch.conf"
        self._namespace = ["unshare", "--mount", *(["--map-root-user"] if os.getuid() else [])]
        self._namespace += ["sh", "-c", f'{mounts} && RESOLV_MULTI=on exec "$@"', "sh"]
        if await (await self.start("operator", ["true"])).wait():
            raise MissingError("a DNS name needs a mount namespace")

    async def close(self) -> None:
        """Kills all processes that still run."""
        await asyncio.gather(*map(kill, self._started))


async def kill(process: asyncio.subprocess.Process) -> None:
    """Returns when the process has ended."""
    with contextlib.suppress(ProcessLookupError):
        process.kill()
    await process.wait()
