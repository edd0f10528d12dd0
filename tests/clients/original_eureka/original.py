"""Builds the original Eureka server, and runs it alone on loopback."""

from pathlib import Path

from harness.processes import Launch, Process, reserve_port, until
from java.build import Program

SOURCES = Path(__file__).resolve().parent / "java"

_PROGRAM = Program(name="original-eureka", pom=SOURCES / "pom.xml", main_source=SOURCES / "OriginalEureka.java")


class Original:
    """A running server. Each setting is one of `eureka.server`, as `NAME=VALUE`."""

    def __init__(self, log: Path, *settings: str) -> None:
        self.port = reserve_port()
        self._log = log
        url = f"http://127.0.0.1:{self.port}/eureka/"
        arguments = [
            "--server.address=127.0.0.1",
            f"--server.port={self.port}",
            # With any other data centre than its own, the server would ask Amazon's metadata address.
            "--eureka.datacenter=default",
            "--eureka.instance.hostname=127.0.0.1",
            "--eureka.client.register-with-eureka=false",
            "--eureka.client.fetch-registry=false",
            # The server replicates to each of these URLs that is not its own, and the default has the port 8761.
            f"--eureka.client.service-url.defaultZone={url}",
            f"--eureka.server.my-url={url}",
            # Only this level tells of self-preservation.
            "--logging.level.com.netflix.eureka.registry.AbstractInstanceRegistry=debug",
            *(f"--eureka.server.{setting}" for setting in settings),
        ]
        Process(Launch([*_PROGRAM.command(), *arguments]), log).wait_until_listening(self.port)
        # A request for a list would put an empty one into the server's cache.
        until("the original has started", lambda: "Started Eureka Server" in log.read_text())

    def evictions(self) -> list[bool]:
        """Says for each run of the eviction task so far whether self-preservation stopped it."""
        runs = self._log.read_text().split("Running the evict task\n")[1:]
        return ["lease expiration is currently disabled" in run for run in runs]
