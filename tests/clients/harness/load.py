"""Ten calls a second to a caller, and what became of each. All times are those of `time.monotonic`."""

import http.client
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

PAUSE_S = 0.1
TIMEOUT_S = 10

STREAK = 40
"""So many calls in a row show whom a caller uses: by chance, they miss one of three replicas once in ten million."""


@dataclass(frozen=True)
class Call:
    """It has either the name of the replica that answered, or an error."""

    sent_at: float
    replica: str | None = None
    error: str | None = None


def call(port: int, path: str = "/call") -> Call:
    """Makes one call."""
    sent_at = time.monotonic()
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        body = " ".join(response.read().decode(errors="replace").split())[:600]
    except (OSError, http.client.HTTPException) as error:
        return Call(sent_at, error=f"the caller gave no answer: {error!r}")
    finally:
        connection.close()
    if response.status != 200:
        return Call(sent_at, error=f"{response.status} {body}")
    return Call(sent_at, replica=body)


class Load:
    """Calls until it is closed. A call that hangs delays no other. Each call gets a line in the log."""

    def __init__(self, port: int, log: Path, path: str = "/call") -> None:
        self._port = port
        self._path = path
        self._log = log.open("a", buffering=1)
        self._calls: list[tuple[float, Future[Call]]] = []
        self._is_closed = threading.Event()
        self._pacer = threading.Thread(target=self._pace, daemon=True)
        self._pacer.start()

    def since(self, start: float) -> list[Call]:
        """Returns the calls from then until now, in the order of their start. Waits for those that still run."""
        return [result.result() for due_at, result in list(self._calls) if due_at >= start]

    def streak(self, start: float) -> list[Call]:
        """Returns the last `STREAK` calls if all of them began after `start` and succeeded, else none."""
        last_calls = self.since(start)[-STREAK:]
        is_streak = len(last_calls) == STREAK and all(last_call.replica for last_call in last_calls)
        return last_calls if is_streak else []

    def close(self) -> None:
        """Returns when the last call has ended."""
        self._is_closed.set()
        self._pacer.join()
        self._log.close()

    def _pace(self) -> None:
        with ThreadPoolExecutor(max_workers=round(TIMEOUT_S / PAUSE_S) + 1) as pool:
            while not self._is_closed.wait(PAUSE_S):
                self._calls.append((time.monotonic(), pool.submit(self._call)))

    def _call(self) -> Call:
        clock = time.strftime("%H:%M:%S", time.gmtime())
        result = call(self._port, self._path)
        self._log.write(f"{clock} {result.replica or f'FAILED {result.error}'}\n")
        return result
