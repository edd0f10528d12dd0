"""A release of the chart, as its operator and its clients see it."""

import json
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TypeVar

from control_plane import CommandError, Json, run
from pods import PAUSE_S, Pods, call

ROOT = Path(__file__).resolve().parents[2]
CHART = "cluster/kubernetes/rollcall"
PREVIOUS_COMMIT = "ec0e6e57"
DEADLINE_S = 300

T = TypeVar("T")


def until(
    what: str, condition: Callable[[], object], pause_s: float = 0.1, ignored: tuple[type[Exception], ...] = ()
) -> None:
    """Waits for a true value. An error that is to be ignored counts as false."""
    end = time.monotonic() + DEADLINE_S
    while True:
        with suppress(*ignored):
            if condition():
                return
        assert time.monotonic() < end, f"no success within {DEADLINE_S} s: {what}"
        time.sleep(pause_s)


def unpack_previous_chart(directory: Path) -> Path:
    """Unpacks the chart of the previous release below this directory, and returns its folder."""
    archive = directory / "released.tar"
    run("git", "-C", str(ROOT), "archive", "-o", str(archive), PREVIOUS_COMMIT, CHART)
    run("tar", "-xf", str(archive), "-C", str(directory))
    return directory / CHART


@contextmanager
def refused(reason: str) -> Iterator[None]:
    """Expects a command to fail for this reason."""
    try:
        yield
    except CommandError as error:
        if reason not in str(error).partition("\n")[2]:
            raise
    else:
        raise AssertionError(f"not refused: {reason}")


class Release:
    """The release `shop`, whose pods are `shop-0` and so on."""

    def __init__(self, pods: Pods, image: str) -> None:
        self.pods = pods
        self.namespace = pods.namespace
        self.image = image
        self.chart = ROOT / CHART
        self.tls = False
        self.token = ""

    def helm(self, *arguments: str) -> str:
        """Runs Helm."""
        print(time.strftime("%T"), "helm", *arguments, flush=True)
        return self.namespace.run("helm", *arguments)

    def kubectl(self, *arguments: str) -> str:
        """Runs kubectl."""
        print(time.strftime("%T"), "kubectl", *arguments[:4], flush=True)
        return self.namespace.run("kubectl", *arguments)

    def delete(self, *objects: str) -> None:
        """Waits by uid, because kubectl can hang if a deleted object gets a successor of the same name."""

        def uids() -> set[str]:
            options = ["--ignore-not-found", "--no-headers", "--output=custom-columns=:metadata.uid"]
            return set(self.namespace.run("kubectl", "get", *objects, *options).split())

        old = uids()
        self.kubectl("delete", *objects, "--wait=false")
        self.until("the deletion", lambda: old.isdisjoint(uids()))

    def install(self, *values: str) -> str:
        """Installs the chart, and returns its notes."""
        return self.helm("install", "shop", str(self.chart), "--set", ",".join([f"image={self.image}", *values]))

    def upgrade(self, values: str, *flags: str) -> str:
        """Changes values, and returns the chart's notes."""
        return self.helm("upgrade", "shop", str(self.chart), "--reset-then-reuse-values", "--set", values, *flags)

    def exec(self, pod: str, *command: str) -> str:
        """Stands for `kubectl exec`, which needs a kubelet."""
        return run("docker", "exec", self.pods.latest[pod].container, *command)

    def until(self, what: str, condition: Callable[[], T | None]) -> T:
        """Waits for a true value."""
        end = time.monotonic() + DEADLINE_S
        while not (value := condition()):
            self.pods.check()
            assert time.monotonic() < end, f"no success within {DEADLINE_S} s: {what}"
            time.sleep(PAUSE_S)
        return value

    def ask(self, path: str, body: Json | None = None, pod: str | None = None) -> Json | None:
        """Asks the ready endpoints of the service for clients. None if no node can answer now."""
        query = "endpointslices?labelSelector=kubernetes.io/service-name=shop-api"
        for part in self.namespace.get(query, "apis/discovery.k8s.io/v1")["items"]:
            for endpoint in part["endpoints"] or []:
                if endpoint["conditions"]["ready"] and pod in (None, endpoint["targetRef"]["name"]):
                    address = f"{endpoint['addresses'][0]}:{part['ports'][0]['port']}"
                    status, text = call(address, self.tls, path, body, self.token)
                    if 0 < status < 500:
                        assert status < 300, f"{path} at {endpoint['targetRef']['name']}: {status} {text!r}"
                        return dict(json.loads(text))
        return None

    def answer(self, path: str, body: Json | None = None, pod: str | None = None) -> Json:
        """Asks until a node answers."""
        return self.until(f"an answer to {path}", lambda: self.ask(path, body, pod))

    def rolled_out(self, count: int) -> None:
        """Waits until there are exactly so many pods, all current and ready."""

        def is_done() -> bool:
            pods = self.namespace.get("pods?labelSelector=app=shop")["items"]
            if len(pods) != count or any("deletionTimestamp" in pod["metadata"] for pod in pods):
                return False
            if not count:
                return True
            found = self.namespace.get("statefulsets/shop", "apis/apps/v1")
            wanted = {"observedGeneration": found["metadata"]["generation"]}
            wanted |= {"readyReplicas": count, "updatedReplicas": count}
            return all(found["status"].get(key) == value for key, value in wanted.items())

        self.until(f"{count} ready pods", is_done)

    def settled(self, count: int) -> dict[str, int]:
        """Waits until the voters of one cluster are exactly the pods. Returns the number of each pod's node."""
        self.rolled_out(count)
        names = [f"shop-{number}" for number in range(count)]

        def voters() -> dict[str, int] | None:
            answers = [self.answer("/api/cluster/status", pod=name) for name in names]
            assert len({answer["cluster_id"] for answer in answers}) == 1, f"several clusters: {answers}"
            members = answers[0]["members"]
            nodes = {member["peer_address"].partition(".")[0]: member["node_id"] for member in members}
            assert set(nodes) <= set(names), f"members without a pod: {nodes}"
            all_vote = len(members) == count and all(member["role"] == "voter" for member in members)
            running = {name: answer["node_id"] for name, answer in zip(names, answers, strict=True)}
            return nodes if all_vote and nodes == running else None

        nodes = self.until("the voters are the pods", voters)
        assert not any(self.pods.latest[name].restarts for name in names), "a container ended by itself"
        return nodes

    def register(self, id: str, ttl_ms: int = 3_600_000) -> Json:
        """Registers an instance."""
        return self.answer("/api/services/register", {"id": id, "name": "web", "url": "http://web", "ttl_ms": ttl_ms})

    def instances(self, pod: str | None = None) -> set[str]:
        """The ids in the registry."""
        return {found["id"] for found in self.answer("/api/services?consistency=linearizable", pod=pod)["services"]}

    @contextmanager
    def heartbeats(self, ttl_ms: int = 15_000) -> Iterator[None]:
        """Renews some leases meanwhile. Nothing registers again, so a lease that expires or is lost is an error."""
        ids = [f"agent-{number}" for number in range(3)]
        beats = [
            (f"/api/services/{id}/heartbeat", {"lease_id": self.register(id, ttl_ms)["lease"]["id"]}) for id in ids
        ]
        done = threading.Event()

        def renew() -> None:
            while not done.wait(1):
                for path, body in beats:
                    self.ask(path, body)

        with ThreadPoolExecutor() as threads:
            renewing = threads.submit(renew)
            try:
                yield
            finally:
                done.set()
            renewing.result()
        for path, body in beats:
            self.answer(path, body)
