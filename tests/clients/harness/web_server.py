"""`web_server.py NAME PORT` answers each GET with its name, and finishes its calls at SIGTERM."""

import signal
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    """Closes each connection after its answer."""

    def do_GET(self) -> None:
        """Answers with the server's name."""
        body = sys.argv[1].encode()
        self.send_response(200)
        self.send_header("content-type", "text/plain")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        """The harness records all calls already."""


class Server(ThreadingHTTPServer):
    """Waits for its calls when it closes."""

    daemon_threads = False
    request_queue_size = 128


if __name__ == "__main__":
    with Server(("127.0.0.1", int(sys.argv[2])), Handler) as server:
        signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
        server.serve_forever()
