"""A cluster of the script `machines`, with the programs that use its registry."""

import json
import re
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import release
from control_plane import CommandError, Json, run
from release import CHART, ROOT

SCRIPT = str(Path(__file__).with_name("machines"))
MACHINES = ["machine-1", "machine-2", "machine-3"]
KINDS = 6
"""Of the requests that `prober.py` makes."""
ENDPOINT = "http://rollcall.default.svc:7900"

until = partial(release.until, pause_s=1, ignored=(CommandError,))
"""A command that fails counts as false, because the API server or the pod may be away."""


def example(page: str, language: str, part: str) -> str:
    """The first block of a page of the manual that contains this text."""
    blocks: list[str] = re.findall(rf"```{language}\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)
    return next(block for block in blocks if part in block)


def command(program: str, *arguments: str) -> str:
    """Runs kubectl or helm, and shows the commands that change something."""
    if arguments[0] not in ("get", "logs", "exec"):
        print(time.strftime("%T"), program, *(word[:80] for word in arguments if "\n" not in word), flush=True)
    return run(SCRIPT, "run", program, *arguments)


def kubectl(*arguments: str) -> str:
    """Runs kubectl."""
    return command("kubectl", *arguments)


def helm(verb: str, values: str, chart: Path = ROOT / CHART) -> str:
    """Installs or upgrades the release."""
    flags = ["--reset-then-reuse-values"] if verb == "upgrade" else []
    return command("helm", verb, "rollcall", str(chart), *flags, "--set", values)


def recipe_of_the_guide(directory: Path) -> Json:
    """The Deployment of the deploy guide, which lacks an image and a selector. kubectl reads its YAML."""
    file = directory / "recipe.yaml"
    head = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web}\n"
    file.write_text(head + example("docs/guides/deploy.md", "yaml", "startupProbe"))
    return dict(json.loads(kubectl("create", "--dry-run=client", "--output=json", f"--filename={file}")))


def pods(app: str) -> list[Json]:
    """The pods with this label."""
    return list(json.loads(kubectl("get", "pods", f"--selector=app={app}", "--output=json"))["items"])


def is_ready(pod: Json) -> bool:
    """A pod that is being deleted is not."""
    conditions = {it["type"]: it["status"] for it in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def rolled_out(app: str, count: int = 3, kind: str = "statefulset") -> None:
    """Waits until there are exactly so many pods, all current and ready."""
    until(
        f"{app} is rolled out",
        lambda: run(SCRIPT, "run", "kubectl", "rollout", "status", f"{kind}/{app}", "--timeout=9s"),
    )
    until(f"{count} pods of {app}", lambda: list(map(is_ready, pods(app))) == [True] * count)


def ask(*arguments: str, pod: str = "rollcall-0") -> Json:
    """Runs `rollcall` in a node's pod."""
    return dict(json.loads(kubectl("exec", pod, "--", "rollcall", "--output=json", *arguments)))


@dataclass
class Outcome:
    """What the probers saw of one kind of request."""

    count: int
    errors: list[str]
    pause_s: float
    """The longest time in which one of them had no success."""


class Workloads:
    """Their image is empty. They get Python, the SDK and the program from this machine's files."""

    def __init__(self, program: Path, directory: Path) -> None:
        self.program, self.directory = program, directory
        root = directory / "image"
        root.mkdir()
        for name in ("bin", "lib", "lib64"):
            (root / name).symlink_to(f"usr/{name}")
        run(SCRIPT, "image", "localhost/empty:1", str(root))
        (directory / "main.py").write_text(example("sdk/python/docs/register.md", "python", "FastAPI(lifespan"))

    def apply(self, kind: str, name: str, spec: Json, words: list[str]) -> None:
        """Completes the spec of a Deployment or a DaemonSet."""
        template = spec["template"]
        template.setdefault("metadata", {}).setdefault("labels", {})["app"] = name
        spec["selector"] = {"matchLabels": {"app": name}}
        libraries = re.findall(r"=> (/\S+)/", run("ldd", str(self.program)))
        folders = {"/usr", sys.prefix, sys.base_prefix, str(ROOT), str(self.program.parent), str(self.directory)}
        paths = sorted(folders | {path for path in libraries if not path.startswith(("/lib", "/usr"))})
        template["spec"]["volumes"] = [{"name": f"v{n}", "hostPath": {"path": path}} for n, path in enumerate(paths)]
        (container,) = template["spec"]["containers"]
        container |= {"image": "localhost/empty:1", "command": words, "workingDir": str(self.directory)}
        container["volumeMounts"] = [{"name": f"v{n}", "mountPath": path} for n, path in enumerate(paths)]
        container["env"] += [
            {"name": "PYTHONPATH", "value": str(ROOT / "sdk/python/src")},
            {"name": "PYTHONDONTWRITEBYTECODE", "value": "1"},
            {"name": "MACHINE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}},
        ]
        file = self.directory / f"{name}.json"
        file.write_text(json.dumps({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}))
        kubectl("apply", "--filename", str(file))

    def deploy(self) -> None:
        """Starts two services by the recipe of the deploy guide: one under `rollcall run`, and one with the SDK."""
        wrapper = [str(self.program), "run", "--name", "web", "--port", "8080", "--"]
        for name, words in {
            "web": [*wrapper, sys.executable, "-m", "http.server", "8080"],
            "translator": [sys.executable, "-m", "uvicorn", "main:app", "--host", "0.0.0.0", "--port", "8080"],
        }.items():
            recipe = recipe_of_the_guide(self.directory)
            self.apply("Deployment", name, recipe["spec"] | {"replicas": 2}, words)
        for name in ("web", "translator"):
            rolled_out(name, 2, "deployment")

    def start_probers(self) -> None:
        """Returns when each kind of request has succeeded at each machine."""
        container = {"name": "prober", "env": [{"name": "ROLLCALL_ENDPOINTS", "value": ENDPOINT}]}
        pod = {"containers": [container], "terminationGracePeriodSeconds": 0}
        words = [sys.executable, str(Path(__file__).with_name("prober.py")), str(self.directory)]
        self.apply("DaemonSet", "prober", {"template": {"spec": pod}}, words)
        self.until_all_succeed()

    def _lines(self, machine: str, since: float) -> list[Json]:
        log = self.directory / f"{machine}.jsonl"
        whole = log.read_text().split("\n")[:-1] if log.exists() else []
        return [line for line in map(json.loads, whole) if line["began"] >= since]

    def until_all_succeed(self) -> None:
        """Waits until no request has failed for some seconds."""

        def is_steady(machine: str) -> bool:
            lines = self._lines(machine, time.time() - 8)
            return len({it["kind"] for it in lines} - {it["kind"] for it in lines if it["error"]}) == KINDS

        until("requests succeed", lambda: all(map(is_steady, MACHINES)))

    @contextmanager
    def watch(self, what: str, machines: list[str] = MACHINES) -> Iterator[dict[str, Outcome]]:
        """Fills the dict, by the kind of request, at the end of the block."""
        outcomes: dict[str, Outcome] = {}
        began = time.time()
        yield outcomes
        ended = time.time()
        for machine in machines:
            lines = self._lines(machine, began)
            for kind in {line["kind"] for line in lines}:
                own = [line for line in lines if line["kind"] == kind]
                times = [began, *(line["ended"] for line in own if not line["error"]), ended]
                outcome = outcomes.setdefault(kind, Outcome(0, [], 0))
                outcome.count += len(own)
                outcome.errors += [line["error"] for line in own if line["error"]]
                outcome.pause_s = max(outcome.pause_s, *(times[n + 1] - times[n] for n in range(len(times) - 1)))
        print(f"== {what}")
        for kind, it in sorted(outcomes.items()):
            failed, first = f"{len(it.errors)} of {it.count} failed", it.errors[0][:120] if it.errors else ""
            print(f"   {kind}: {failed}, longest pause {it.pause_s:.1f} s {first}", flush=True)

    @contextmanager
    def without_failures(self, what: str) -> Iterator[None]:
        """No request of any kind may fail."""
        with self.watch(what) as outcomes:
            yield
        assert len(outcomes) == KINDS, outcomes
        assert not any(outcome.errors for outcome in outcomes.values()), f"requests failed: {what}"
