"""Compares Rollcall's answers with those of the original Eureka server, and fails at any unintended difference."""

import argparse
import signal
import sys
import tempfile
import time
from pathlib import Path

from harness.cluster import Cluster
from harness.processes import CACHE, FailedError, kill_all

from .benchmark import benchmark
from .judge import judge
from .original import Original

# The judge asks right after each change, and so the original must answer from its registry.
WITHOUT_CACHES = ("use-read-only-response-cache=false", "response-cache-auto-expiration-in-seconds=0")


def parse_options() -> argparse.Namespace:
    """Exits if they do not fit together."""
    parser = argparse.ArgumentParser(prog="./scripts/clients eureka-server", description=__doc__)
    parser.add_argument("--program", type=Path, required=True, help="the program that the nodes run")
    parser.add_argument("--benchmark", action="store_true", help="measure what Spring's callers feel instead")
    parser.add_argument("--spring-defaults", action="store_true", help="measure without the manual's settings")
    options = parser.parse_args()
    if options.spring_defaults and not options.benchmark:
        parser.error("--spring-defaults needs --benchmark")
    return options


def main() -> int:
    """Returns the exit code."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.default_int_handler)
    options = parse_options()
    (CACHE / "logs").mkdir(parents=True, exist_ok=True)
    logs = Path(tempfile.mkdtemp(prefix=time.strftime("%Y-%m-%d-%H%M-eureka-server-"), dir=CACHE / "logs"))
    print(f"The logs are in {logs}.", flush=True)
    try:
        cluster = Cluster(options.program.resolve(), logs / "rollcall", is_secure=False)
        cluster.start()
        if options.benchmark:
            benchmark(cluster, logs, has_spring_defaults=options.spring_defaults)
            return 0
        original = Original(logs / "original.log", *WITHOUT_CACHES)
        return 0 if judge(original.port, cluster.nodes[0].port) else 1
    except FailedError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    finally:
        kill_all()


if __name__ == "__main__":
    sys.exit(main())
