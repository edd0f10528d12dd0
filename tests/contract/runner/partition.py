"""Cuts nodes off from their peers. It relays their connections, and so needs no privileges."""

import asyncio
import socket
import struct
from contextlib import closing, suppress
from pathlib import Path

from .wire import Address, Reader, Writer, race

NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST = 4, 20, 1


class Partition:
    """Nothing reaches the peer ports in `cut_off`, and nothing leaves the processes behind them."""

    def __init__(self) -> None:
        self.cut_off: dict[Address, int] = {}

    async def relay(self, target: Address, reader: Reader, writer: Writer) -> None:
        """Passes on a connection between two nodes."""
        answers, requests = await asyncio.open_connection(*target)
        innocent: set[int] = set()

        async def copy(source: Reader, sink: Writer) -> None:
            while data := await source.read(65_536):
                pids = set(self.cut_off.values()) - innocent
                if target in self.cut_off or (pids and _comes_from(pids, writer)):
                    await source.read()
                    return
                innocent.update(pids)
                sink.write(data)

        with closing(requests):
            await race(copy(reader, requests), copy(answers, writer))


def _comes_from(pids: set[int], connection: Writer) -> bool:
    """All nodes connect from the same address, so only the kernel knows whose connection this is."""
    inode = _inode(connection.get_extra_info("peername"), connection.get_extra_info("sockname"))
    for file in (file for pid in pids for file in Path(f"/proc/{pid}/fd").iterdir()):
        with suppress(OSError):
            if file.readlink().name == f"socket:[{inode}]":
                return True
    return False


def _inode(source: Address, target: Address) -> int:
    """See sock_diag(7). Reading `/proc/net/tcp` for each connection would take most of the runner's time."""
    ends = struct.pack("!HH16s16s4xq", source[1], target[1], *map(socket.inet_aton, (source[0], target[0])), -1)
    request = struct.pack("=BB2xi", socket.AF_INET, socket.IPPROTO_TCP, -1) + ends
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, NETLINK_SOCK_DIAG) as kernel:
        kernel.send(struct.pack("=IHH8x", 16 + len(request), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST) + request)
        kind, inode = struct.unpack_from("=4xH78xI", kernel.recv(1_024))
    if kind != SOCK_DIAG_BY_FAMILY or not inode:
        raise ConnectionResetError
    return int(inode)
