"""The agent of `agent.py`, without a package besides the SDK. It counts words.

PORT=8080 python plain.py
"""

import json
import os
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from rollcall_client import Client, exit_on_sigterm


def count_words(text: str) -> str:
    counts = Counter(text.lower().split()).most_common(3)
    return ", ".join(f"{word}: {count}" for word, count in counts)


class Agent(BaseHTTPRequestHandler):
    """Answers `POST /tasks` with the most frequent words of `text`."""

    def do_POST(self) -> None:
        try:
            task = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))))
            status, answer = 200, count_words(task["text"])
        except ValueError, LookupError, TypeError, AttributeError:
            status, answer = 400, 'send {"text": "…"}'
        body = json.dumps(answer, ensure_ascii=False).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        """Prints nothing."""


def tell(state: str) -> None:
    print(f"word-counter is {state}", flush=True)


def main() -> None:
    exit_on_sigterm()
    server = ThreadingHTTPServer(("127.0.0.1", int(os.environ.get("PORT", "8080"))), Agent)
    url = f"http://127.0.0.1:{server.server_port}"
    with (
        Client() as client,
        client.register("word-counter", url, type="agent", capabilities=["count-words"], wait=False, on_state=tell),
    ):
        server.serve_forever()


if __name__ == "__main__":
    main()
