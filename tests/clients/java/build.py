"""Builds the Java programs into the project's cache, and gives the commands that start them.

Maven only checks the versions of the tools, and resolves the libraries. javac compiles, and the program starts from a
plain class path.
"""

import shutil
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree

from harness.processes import build_once, run_tool

SOURCES = Path(__file__).resolve().parent

LIST_LIBRARIES = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath"
# Many JVMs start at once on few cores, and none of them runs long enough to gain from the optimising compiler.
CHEAP_JVM = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx192m", "-XX:-UsePerfData"]
# The libraries name class path entries and annotations that they do not bring, and no annotation needs a processor.
JAVAC = ["javac", "--release", "25", "-parameters", "-proc:none", "-Xlint:all,-path,-classfile", "-Werror"]

# With these arguments, a Spring program ends before it opens a port, and has no registry that it could ask.
SPRING_REHEARSAL = (
    "--spring.application.name=rehearsal",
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
    # The arguments of a run that only loads the classes. The JVM archives them, which shortens each later start.
    rehearsal: tuple[str, ...] | None = None

    def command(self) -> list[str]:
        """Builds the program unless that is done, and returns the command that starts it."""
        files = {"pom.xml": self.pom.read_text(), self.main_source.name: self.main_source.read_text()}
        for class_name, text in self.manual_classes.items():
            files[f"{class_name}.java"] = f"package rollcall.clients;\n\n{text}"
        # Another JVM cannot use the archive, and other options would give other results.
        java = Path(shutil.which("java") or "java").resolve()
        files["options.txt"] = repr([str(java), self.profiles, self.rehearsal, JAVAC, CHEAP_JVM])
        home = build_once(f"java-{self.name}", files, self._build)
        archive_options = [f"-XX:SharedArchiveFile={home}/classes.jsa"] if self.rehearsal else []
        return self._java(home, archive_options)

    def _java(self, home: Path, options: list[str]) -> list[str]:
        return ["java", *CHEAP_JVM, *options, f"@{home}/class-path", f"rollcall.clients.{self.main_source.stem}"]

    def _build(self, home: Path) -> None:
        profile_options = [f"-P{profile}" for profile in self.profiles]
        goals = ["validate", LIST_LIBRARIES]
        run_tool(["mvn", "-B", "-q", *profile_options, *goals, "-Dmdep.outputFile=libraries"], home)
        libraries = (home / "libraries").read_text().strip()

        run_tool([*JAVAC, "-cp", libraries, "-d", "classes", *home.glob("*.java")], home)
        # The JVM archives only classes from jar files.
        run_tool(["jar", "--create", "--file", "program.jar", "-C", "classes", "."], home)
        (home / "class-path").write_text(f'-cp "{home}/program.jar:{libraries}"\n')

        if self.rehearsal:
            options = ["-XX:ArchiveClassesAtExit=classes.jsa", "-Xlog:cds=off", "-Dspring.context.exit=onRefresh"]
            run_tool([*self._java(home, options), *self.rehearsal], home)

    def pinned_version(self, library: str) -> str:
        """Returns the property `LIBRARY.version`, which the pom or one of the program's profiles sets."""
        project = ElementTree.parse(self.pom).getroot()
        profiles = project.findall("{*}profiles/{*}profile")
        sections = [project, *(profile for profile in profiles if profile.findtext("{*}id") in self.profiles)]
        versions = [section.findtext(f"{{*}}properties/{{*}}{library}.version") for section in sections]
        return next(filter(None, versions))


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


def spring_gateway(registry: str, generation: str, stale_lookups: str | None = None) -> Program:
    """Spring Cloud Gateway for "eureka" or "consul", of the generation "5.1" or "4.3".

    `stale_lookups` is the manual's source of the class StaleLookups.
    """
    return Program(
        name=f"gateway-{registry}-{generation}",
        pom=SOURCES / "spring/pom.xml",
        main_source=SOURCES / "spring/gateway/Gateway.java",
        profiles=(generation, registry, "gateway"),
        manual_classes={"StaleLookups": stale_lookups} if stale_lookups else {},
        rehearsal=SPRING_REHEARSAL,
    )


def grpc_caller(web_channel: str | None = None) -> Program:
    """The caller that uses gRPC for Java. To be built, it needs the manual's source of the class WebChannel."""
    return Program(
        name="grpc",
        pom=SOURCES / "grpc/pom.xml",
        main_source=SOURCES / "grpc/GrpcCaller.java",
        manual_classes={"WebChannel": web_channel} if web_channel else {},
    )
