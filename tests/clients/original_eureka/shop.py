"""Builds the benchmark's Spring program, and runs several applications of it in one JVM."""

import signal
import time
from dataclasses import replace
from pathlib import Path

from harness.processes import FailedError, Launch, Process, is_listening, reserve_port, until
from java.build import spring_application

from .original import SOURCES

# What `Shop.java` answers.
NEW = "new"


class Shop:
    """An application with its own port, Eureka client and load balancer. The times are those of `time.monotonic`."""

    listening_at: float
    killed_at: float

    def __init__(self, name: str, registry_ports: list[int], logs: Path) -> None:
        self.port = reserve_port()
        self.properties_file = logs / f"{name}-{self.port}.properties"
        self._turn_file = self.properties_file.with_suffix(".turn")
        urls = ",".join(f"http://127.0.0.1:{port}/eureka/" for port in registry_ports)
        properties = [
            f"spring.application.name={name}",
            f"turn-file={self._turn_file}",
            "server.address=127.0.0.1",
            f"server.port={self.port}",
            "eureka.instance.hostname=127.0.0.1",
            "eureka.instance.ip-address=127.0.0.1",
            f"eureka.client.service-url.defaultZone={urls}",
            # Tomcat would log a stack for each failed call.
            "logging.level.org.apache.catalina.core=off",
        ]
        self.properties_file.write_text("\n".join(properties))

    def has_turn(self) -> bool:
        """Whether its start has begun."""
        return self._turn_file.exists()

    def start(self) -> None:
        """Returns when it listens, which is also when Spring registers it."""
        self._turn_file.touch()
        until(f"{self.properties_file.stem} listens", lambda: is_listening(self.port))
        self.listening_at = time.monotonic()


class Jvm:
    """Loads its applications, up to the point at which each would first talk to its registry."""

    def __init__(self, shops: list[Shop], settings_file: Path, log: Path) -> None:
        self._shops = shops
        # It has the libraries of Spring Cloud Netflix 5.1, as in the scenarios.
        program = replace(spring_application("eureka", "5.1"), name="shop", main_source=SOURCES / "Shop.java")
        arguments = [f"--spring.config.location=file:{settings_file},file:{shop.properties_file}" for shop in shops]
        # The heap that the command names is enough for one application only.
        self._process = Process(Launch([*program.command(), *arguments], {"_JAVA_OPTIONS": "-Xms256m -Xmx1g"}), log)
        until(f"{log.stem} has loaded", lambda: self._process.has_ended() or "All are loaded" in log.read_text())
        if self._process.has_ended():
            raise FailedError(f"a JVM has ended; see {log}")

    def kill(self) -> None:
        """Nothing deregisters its applications."""
        self._process.send(signal.SIGKILL)
        for shop in self._shops:
            shop.killed_at = time.monotonic()
