"""Builds the benchmark's Spring program, and starts it in two steps."""

import signal
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from harness.processes import Launch, Process, reserve_port, until
from java.build import spring_application

from .original import SOURCES

# What `Shop.java` answers.
NEW = "new"


def shop_command(settings: Path) -> list[str]:
    """It has the libraries of Spring Cloud Netflix 5.1, as in the scenarios."""
    program = replace(spring_application("eureka", "5.1"), name="shop", main_source=SOURCES / "Shop.java")
    return [*program.command(), f"--spring.config.location=file:{settings}"]


class Shop:
    """A JVM that has loaded its classes, and waits. The times are those of `time.monotonic`."""

    listening_at: float
    killed_at: float

    def __init__(self, command: Sequence[str], application: str, registry_ports: list[int], logs: Path) -> None:
        self.port = reserve_port()
        log = logs / f"{application}-{self.port}.log"
        self._turn_file = log.with_suffix(".turn")
        urls = ",".join(f"http://127.0.0.1:{port}/eureka/" for port in registry_ports)
        arguments = [
            f"--spring.application.name={application}",
            f"--turn-file={self._turn_file}",
            "--server.address=127.0.0.1",
            f"--server.port={self.port}",
            "--eureka.instance.hostname=127.0.0.1",
            "--eureka.instance.ip-address=127.0.0.1",
            f"--eureka.client.service-url.defaultZone={urls}",
            # Tomcat would log a stack for each failed call.
            "--logging.level.org.apache.catalina.core=off",
        ]
        self._process = Process(Launch([*command, *arguments]), log)
        until(f"{log} waits for its turn", lambda: self._process.has_ended() or "my turn" in log.read_text())

    def start(self) -> None:
        """Returns when it listens, which is also when Spring registers it."""
        self._turn_file.touch()
        self._process.wait_until_listening(self.port)
        self.listening_at = time.monotonic()

    def kill(self) -> None:
        """Nothing deregisters it."""
        self.killed_at = time.monotonic()
        self._process.send(signal.SIGKILL)
