"""A server that knows nothing of Rollcall, needs a while to start, and dies at SIGTERM. It answers its version."""

import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

host, port, version = sys.argv[1:]


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        time.sleep(0.02)
        body = f'"{version}"'.encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002
        pass


time.sleep(1)
ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
