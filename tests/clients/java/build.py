"""Builds the Java programs into the project's cache, and gives the commands that start them.

Maven only resolves the libraries. javac compiles, and the program starts from a plain class path.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

SOURCES = Path(__file__).resolve().parent
BUILDS = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "rollcall/clients/java"

LIST_LIBRARIES = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:build-classpath"
# Many JVMs start at once on few cores, and none of them runs long enough to gain from the optimising compiler.
CHEAP_JVM = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx192m", "-XX:-UsePerfData"]
# The libraries name class path entries and annotations that they do not bring, and no annotation needs a processor.
JAVAC = ["javac", "--release", "17", "-parameters", "-proc:none", "-Xlint:all,-path,-classfile", "-Werror"]

# With these arguments, a Spring program ends before it opens a port, and has no registry that it could ask.
SPRING_REHEARSAL = (
    "--called-service=none",
    "--eureka.client.fetch-registry=false",
    "--eureka.client.register-with-eureka=false",
    "--eureka.client.service-url.defaultZone=http://127.0.0.1:0/",
    "--spring.cloud.consul.host=127.0.0.1",
    "--spring.cloud.consul.port=0",
)


@dataclass(frozen=True)
class Program:
    """A main class with one set of libraries."""

    name: str
    pom: Path
    main_source: Path
    profiles: tuple[str, ...] = ()
    # Classes from the manual, by their names.
    manual_classes: dict[str, str] = field(default_factory=dict)
    # The arguments of a run that only loads the classes. The JVM archives them, which halves each later start.
    rehearsal: tuple[str, ...] | None = None

    def command(self) -> list[str]:
        """Builds the program unless that is done, and returns the command that starts it."""
        home = BUILDS / f"{self.name}-{self._fingerprint()}"
        BUILDS.mkdir(parents=True, exist_ok=True)
        # One lock for all programs, because two runs of Maven must not write to its repository at once.
        with (BUILDS / "lock").open("w") as lock:
            if not (home / "done").exists():
                fcntl.flock(lock, fcntl.LOCK_EX)
            if not (home / "done").exists():
                self._build(home)
        archive_options = [f"-XX:SharedArchiveFile={home}/classes.jsa"] if self.rehearsal else []
        return self._java(home, archive_options)

    def _fingerprint(self) -> str:
        java = Path(shutil.which("java") or "java").resolve()
        texts = [path.read_text() for path in (Path(__file__), self.pom, self.main_source)]
        return hashlib.sha256(repr([str(java), self.manual_classes, texts]).encode()).hexdigest()[:12]

    def _java(self, home: Path, options: list[str]) -> list[str]:
        return ["java", *CHEAP_JVM, *options, f"@{home}/class-path", f"rollcall.clients.{self.main_source.stem}"]

    def _build(self, home: Path) -> None:
        shutil.rmtree(home, ignore_errors=True)
        home.mkdir()

        profile_options = [f"-P{profile}" for profile in self.profiles]
        output_option = f"-Dmdep.outputFile={home}/libraries"
        run_tool(["mvn", "-B", "-q", "-f", str(self.pom), *profile_options, LIST_LIBRARIES, output_option], home)
        libraries = (home / "libraries").read_text().strip()

        sources = [str(self.main_source)]
        for class_name, text in self.manual_classes.items():
            source = home / f"{class_name}.java"
            source.write_text(f"package rollcall.clients;\n\n{text}")
            sources.append(str(source))
        run_tool([*JAVAC, "-cp", libraries, "-d", "classes", *sources], home)
        # The JVM archives only classes from jar files.
        run_tool(["jar", "--create", "--file", "program.jar", "-C", "classes", "."], home)
        (home / "class-path").write_text(f'-cp "{home}/program.jar:{libraries}"\n')

        if self.rehearsal:
            options = [f"-XX:ArchiveClassesAtExit={home}/classes.jsa", "-Dspring.context.exit=onRefresh"]
            run_tool([*self._java(home, options), *self.rehearsal], home)
        (home / "done").touch()


def run_tool(command: list[str], directory: Path) -> None:
    """Runs a step of a build, and shows its output only if it fails."""
    environment = {**os.environ, "MAVEN_OPTS": f"-XX:TieredStopAtLevel=1 {os.environ.get('MAVEN_OPTS', '')}"}
    result = subprocess.run(
        ["nice", "-n", "15", *command], cwd=directory, env=environment, capture_output=True, text=True, check=False
    )
    if result.returncode != 0:
        raise RuntimeError(f"{command[0]} failed in {directory}:\n{result.stdout[-4000:]}{result.stderr[-4000:]}")


def spring_application(registry: str, generation: str, pause_at_stop: str | None = None) -> Program:
    """A replica and caller for "eureka" or "consul", of the generation "5.1" or "4.3".

    `pause_at_stop` is the manual's source of the class PauseAtStop.
    """
    return Program(
        name=f"application-{registry}-{generation}",
        pom=SOURCES / "spring/pom.xml",
        main_source=SOURCES / "spring/application/Application.java",
        profiles=(generation, registry, "application"),
        manual_classes={"PauseAtStop": pause_at_stop} if pause_at_stop else {},
        rehearsal=SPRING_REHEARSAL,
    )


def spring_gateway(registry: str, generation: str) -> Program:
    """Spring Cloud Gateway for "eureka" or "consul", of the generation "5.1" or "4.3"."""
    return Program(
        name=f"gateway-{registry}-{generation}",
        pom=SOURCES / "spring/pom.xml",
        main_source=SOURCES / "spring/gateway/Gateway.java",
        profiles=(generation, registry, "gateway"),
        rehearsal=SPRING_REHEARSAL,
    )


def grpc_caller() -> Program:
    """The caller that uses gRPC for Java."""
    return Program(name="grpc", pom=SOURCES / "grpc/pom.xml", main_source=SOURCES / "grpc/GrpcCaller.java")
