"""Runs three MCP servers, and prints their URLs in one line. They know nothing of Rollcall."""

import shutil
import signal
import socket
import threading
from datetime import date

import uvicorn
from mcp.server import MCPServer

office = MCPServer("office", log_level="ERROR")
almanac = MCPServer("almanac", log_level="ERROR")
machine = MCPServer("machine", log_level="ERROR")

invoices: list[int] = []


@office.tool()
def create_invoice(cents: int) -> int:
    """Creates an invoice for an amount, and returns its number."""
    invoices.append(cents)
    return len(invoices)


@office.tool()
def refund_invoice(number: int) -> int:
    """Refunds the payment for an invoice."""
    if not 1 <= number <= len(invoices):
        raise ValueError(f"there is no invoice {number}")
    cents, invoices[number - 1] = invoices[number - 1], 0
    return cents


@almanac.tool()
def days_between(first: date, last: date) -> int:
    """Counts the days between two dates."""
    return (last - first).days


@almanac.tool()
def weekday(day: date) -> str:
    """Names the day of the week of a date."""
    return day.strftime("%A")


@machine.tool()
def free_disk_space() -> int:
    """Reports the free space on the disk in bytes."""
    return shutil.disk_usage("/").free


@machine.tool()
def host_name() -> str:
    """Reports the name of this host."""
    return socket.gethostname()


def serve(server: MCPServer) -> str:
    """Starts a server at a free port, and returns its URL."""
    listener = socket.create_server(("127.0.0.1", 0))
    http = uvicorn.Server(uvicorn.Config(server.streamable_http_app(), log_level="error"))
    threading.Thread(target=http.run, args=[[listener]], daemon=True).start()
    return f"http://127.0.0.1:{listener.getsockname()[1]}/mcp"


if __name__ == "__main__":
    print(*map(serve, [office, almanac, machine]), flush=True)
    signal.pause()
