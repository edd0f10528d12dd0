"""An MCP server of the unmodified SDK, with 120 tools. SIGUSR1 adds one. Arguments: the transport and the port."""

import signal
import sys

from mcp.server.mcpserver import MCPServer


def file_record(title: str, year: int, keywords: list[str]) -> str:
    """Files a record in the archive."""
    return f"{year}/{title}: {', '.join(keywords)}"


def refund_invoice(number: str) -> str:
    """Refunds an invoice."""
    return f"refunded {number}"


def main(transport: str, port: int) -> None:
    server = MCPServer("office", instructions="Back office", log_level="WARNING")
    for shelf in range(120):
        server.add_tool(file_record, name=f"file_record_{shelf}")
    signal.signal(signal.SIGUSR1, lambda *_: server.add_tool(refund_invoice))
    if transport == "sse":
        server.run("sse", host="127.0.0.1", port=port)
    else:
        server.run("streamable-http", host="127.0.0.1", port=port)


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
