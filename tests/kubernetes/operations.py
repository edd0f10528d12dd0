"""Kubernetes' ordinary operations with real kubelets, under requests. ./scripts/long/test-kubelets runs this."""

import argparse
import json
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from control_plane import run
from release import CHART, ROOT, refused, unpack_previous_chart
from traffic import (
    ENDPOINT,
    MACHINES,
    SCRIPT,
    Workloads,
    ask,
    command,
    example,
    helm,
    is_ready,
    kubectl,
    pods,
    rolled_out,
    until,
)

PAGE = "docs/operate/kubernetes.md"
SERVICES = ("web", "translator")
VALUES = "image=localhost/rollcall:new,dns.enabled=true,resources.limits.memory=1Gi"
WRITE_PAUSE_S_MAX = 15


def forward_dns() -> None:
    """Gives CoreDNS the block of the page, with the addresses of this release."""
    block = example(PAGE, "text", "forward")
    for number, suffix in enumerate(["", "-0", "-1", "-2"]):
        address = kubectl("get", f"service/rollcall-dns{suffix}", "--output=jsonpath={.spec.clusterIP}")
        block = block.replace(f"10.96.0.2{number}", address)
    system = ["--namespace=kube-system"]
    corefile = kubectl("get", *system, "configmap/coredns", "--output=jsonpath={.data.Corefile}")
    corefile = corefile.partition("rollcall.internal")[0] + block
    kubectl("patch", *system, "configmap/coredns", "--patch", json.dumps({"data": {"Corefile": corefile}}))
    kubectl("rollout", *system, "restart", "deployment/coredns")
    kubectl("rollout", *system, "status", "deployment/coredns", "--timeout=5m")


def rollouts(load: Workloads) -> None:
    """A rollout whose pods cannot register stops, and a good one ends."""
    with load.without_failures("a rollout with a wrong endpoint"):
        old = {pod["metadata"]["name"] for name in SERVICES for pod in pods(name)}
        for name in SERVICES:
            kubectl("set", "env", f"deployment/{name}", "ROLLCALL_ENDPOINTS=http://rollcall.nowhere.svc:7900")
        with refused("timed out"):
            kubectl("rollout", "status", "deployment/web", "--timeout=45s")
        assert {pod["metadata"]["name"] for name in SERVICES for pod in pods(name) if is_ready(pod)} == old
    with load.without_failures("a good rollout"):
        for name in SERVICES:
            kubectl("set", "env", f"deployment/{name}", f"ROLLCALL_ENDPOINTS={ENDPOINT}", f"RELEASE={time.time()}")
        for name in SERVICES:
            rolled_out(name, 2, "deployment")


def outage(load: Workloads) -> None:
    """Without any node, the replicas stay ready, and their logs tell of the end."""
    replicas = [pod["metadata"]["name"] for name in SERVICES for pod in pods(name)]

    def all_say(part: str) -> bool:
        return all(part in kubectl("logs", name) for name in replicas)

    def conditions() -> list[tuple[bool, int]]:
        found = [pod for name in SERVICES for pod in pods(name)]
        return [(is_ready(pod), pod["status"]["containerStatuses"][0]["restartCount"]) for pod in found]

    before = conditions()
    assert all(was_ready for was_ready, _ in before)
    kubectl("scale", "statefulset/rollcall", "--replicas=0")
    until("the leases are overdue", lambda: all_say("unless the cluster is down"))
    assert conditions() == before
    kubectl("scale", "statefulset/rollcall", "--replicas=3")
    rolled_out("rollcall")
    until("the logs tell of the end", lambda: all_say(" is registered"))
    assert not any("is gone" in kubectl("logs", name) for name in replicas)
    load.until_all_succeed()


def faulty_setting(load: Workloads) -> None:
    """Both a rollback and an upgrade mend the pod that refuses a setting, also under a quota."""
    kubectl("create", "quota", "limits", "--hard=limits.memory=3500Mi")
    mends: dict[str, Callable[[], str]] = {
        "a rollback": lambda: command("helm", "rollback", "rollcall"),
        "an upgrade": lambda: helm("upgrade", "settings.ttl_ms_default=20000"),
    }
    for name, mend in mends.items():
        with load.without_failures(f"a faulty setting, and {name}"):
            helm("upgrade", "settings.ttl_ms_default=20s")
            until("the last pod refuses it", lambda: "`20s` is no whole number" in kubectl("logs", "rollcall-2"))
            mend()
            rolled_out("rollcall")
    kubectl("delete", "quota", "limits")


def shrink(load: Workloads) -> None:
    """From three nodes to five, and back."""
    with load.without_failures("growing"):
        command(
            "helm",
            "upgrade",
            "rollcall",
            str(ROOT / CHART),
            "--reuse-values",
            "--set=replicas=5",
            "--force-conflicts",
        )
        rolled_out("rollcall", 5)
        until("five voters", lambda: [it["role"] for it in ask("cluster", "status")["members"]] == ["voter"] * 5)
    with load.without_failures("shrinking"):
        helm("upgrade", "replicas=3")
        rolled_out("rollcall")


def drains(load: Workloads) -> None:
    """After a drain of each machine, the one with the leader loses its power."""
    with load.without_failures("drains"):
        for machine in MACHINES:
            kubectl("drain", machine, "--ignore-daemonsets", "--pod-selector=app=rollcall")
            until("the scheduler has seen it", lambda: str(pods("rollcall")).count("'type': 'PodScheduled'") == 3)
            kubectl("uncordon", machine)
            rolled_out("rollcall")
    homes = {pod["metadata"]["name"]: pod["spec"]["nodeName"] for pod in pods("rollcall")}
    assert sorted(homes.values()) == MACHINES, homes

    status = ask("cluster", "status")
    addresses = {it["node_id"]: it["peer_address"] for it in status["members"]}
    leader = addresses[status["leader_id"]].partition(".")[0]
    dead = homes.pop(leader)
    alive, survivor = sorted(homes.values()), min(homes)
    with load.watch(f"{dead} with the leader {leader} has no power", alive) as outcomes:
        run(SCRIPT, "stop", dead)
        until("Kubernetes notices", lambda: sum(map(is_ready, pods("rollcall"))) == 2)
        with refused(f"while these are down: {leader}."):
            helm("upgrade", "settings.ttl_ms_default=25000")
    # The Service has the dead pod until Kubernetes notices, so a third of its connections hang meanwhile.
    assert outcomes["write by the SDK"].pause_s < WRITE_PAUSE_S_MAX
    changes = ask("history", "--limit=1000", pod=survivor)["changes"]
    expired = [it["service"]["url"] for it in changes if it["update_type"] == "expired"]
    assert expired
    assert all(f"//10.244.{dead[-1]}." in url for url in expired), expired
    lose_quorum(load, homes[max(homes)], alive)
    run(SCRIPT, "start", dead)
    rolled_out("rollcall")
    load.until_all_succeed()


def lose_quorum(load: Workloads, machine: str, alive: list[str]) -> None:
    """The last pod is not ready, but answers DNS."""
    kubectl("cordon", machine)
    kubectl("delete", "pods", "--selector=app=rollcall", f"--field-selector=spec.nodeName={machine}")
    until("no pod is ready", lambda: not any(map(is_ready, pods("rollcall"))))
    with load.watch("no quorum", alive) as outcomes:
        time.sleep(15)
    assert len(outcomes["write"].errors) == outcomes["write"].count
    assert not outcomes["dns"].errors
    kubectl("uncordon", machine)


def _versions() -> set[str]:
    return {member["version"] for member in ask("cluster", "status")["members"]}


def released_chart(load: Workloads) -> None:
    """A release of the previous chart gets this chart and image with its values, and goes back."""
    previous_chart = unpack_previous_chart(load.directory)
    helm("install", "image=localhost/rollcall:previous,separateMachines=required", previous_chart)
    rolled_out("rollcall")
    ask("register", "--id=kept", "--name=kept", "--url=http://a", "--ttl=1h")
    [previous_version] = _versions()

    helm("upgrade", "image=localhost/rollcall:new")
    rolled_out("rollcall")
    assert previous_version not in _versions()
    assert ask("get", "kept")["id"] == "kept"

    command("helm", "rollback", "rollcall")
    rolled_out("rollcall")
    assert _versions() == {previous_version}
    assert ask("get", "kept")["id"] == "kept"
    command("helm", "uninstall", "rollcall", "--wait")
    kubectl("delete", "pvc", "--selector=app=rollcall")


SCENARIOS = {it.__name__.replace("_", "-"): it for it in (rollouts, faulty_setting, shrink, drains, outage)}


def main() -> None:
    """Runs the scenarios on a cluster that has both images."""
    parser = argparse.ArgumentParser()
    parser.add_argument("program", type=Path)
    parser.add_argument("scenarios", nargs="*")
    arguments = parser.parse_args()
    names = arguments.scenarios or ["released-chart", *SCENARIOS]
    if unknown := set(names) - {"released-chart", *SCENARIOS}:
        parser.error(f"unknown scenarios: {', '.join(unknown)}")
    # After a failure, the probers still write there.
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        load = Workloads(arguments.program.resolve(), Path(directory))
        if "released-chart" in names:
            names.remove("released-chart")
            released_chart(load)
        if names:
            helm("install", VALUES)
            rolled_out("rollcall")
            forward_dns()
            load.deploy()
            load.start_probers()
        for name in names:
            SCENARIOS[name](load)
        kubectl("delete", "daemonset", "prober", "--cascade=foreground", "--ignore-not-found")
    print("All scenarios passed.")


if __name__ == "__main__":
    main()
