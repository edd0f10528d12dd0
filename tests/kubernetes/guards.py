"""The chart's guards on a real control plane. No container runs: this program reports the status of each pod."""

import sys
import tempfile

from control_plane import Json, Namespace
from release import CHART, ROOT, refused, until

READY = {"Ready": True, "ContainersReady": True}
CRASHING = {"Ready": False, "ContainersReady": False}
ON_A_DEAD_MACHINE = {"Ready": False, "ContainersReady": True}
CHANGE = "settings.ttl_ms_default=20000"


class Shop:
    """A release of three pods, in a namespace of its own."""

    def __init__(self, control_plane: str, name: str, values: str) -> None:
        self.namespace = Namespace(control_plane, name)
        self.notes = self.namespace.run("helm", "install", "shop", str(ROOT / CHART), "--set", values)
        try:
            until("all pods have a machine", lambda: all(self.machines()))
        except AssertionError as error:
            error.add_note(self.namespace.run("kubectl", "events"))
            raise

    def pod(self, number: int) -> Json:
        """Empty if it does not exist."""
        return self.namespace.get(f"pods/shop-{number}")

    def machines(self) -> list[str | None]:
        """The machine of each pod."""
        return [self.pod(number).get("spec", {}).get("nodeName") for number in range(3)]

    def report(self, *states: dict[str, bool]) -> None:
        """Gives each pod its conditions."""
        for number, state in enumerate(states):
            conditions = [{"type": kind, "status": str(holds)} for kind, holds in state.items()]
            self.namespace.request("PATCH", f"pods/shop-{number}/status", {"status": {"conditions": conditions}})

    def upgrade(self, values: str, flag: str = "--dry-run=server") -> str:
        """By default only asks whether Helm would make the upgrade."""
        flags = ["--reset-then-reuse-values", "--set", values, flag]
        return self.namespace.run("helm", "upgrade", "shop", str(ROOT / CHART), *flags)


def restarts(shop: Shop) -> None:
    """An upgrade is refused only if it restarts a pod that the quorum needs."""
    for states in ([READY, READY, READY], [READY, READY, CRASHING], [CRASHING, CRASHING, CRASHING]):
        shop.report(*states)
        shop.upgrade(CHANGE)
    for down, states in {"shop-2": [READY, READY, ON_A_DEAD_MACHINE], "shop-0": [CRASHING, READY, READY]}.items():
        shop.report(*states)
        with refused(f"cannot do without one more while these are down: {down}."):
            shop.upgrade(CHANGE)
    with refused("--set restartAnyway=2"):
        shop.upgrade(f"{CHANGE},restartAnyway=1")
    for values in ("service.port=80", "replicas=5", f"{CHANGE},restartAnyway=2"):
        shop.upgrade(values)
    shop.upgrade(f"{CHANGE},updateStrategy=OnDelete", "--no-hooks")
    with refused("while these are down: shop-0."):
        shop.upgrade("updateStrategy=RollingUpdate")


def drain(shop: Shop) -> None:
    """The pod of a drained machine waits for it."""
    before = shop.machines()
    assert len(set(before)) == 3, before
    shop.namespace.run("kubectl", "cordon", str(before[0]))
    shop.namespace.request("DELETE", "pods/shop-0", {"gracePeriodSeconds": 0})
    until("the new pod waits", lambda: "didn't match pod topology spread" in str(shop.pod(0).get("status")))
    shop.namespace.run("kubectl", "uncordon", str(before[0]))
    until("the pod is back", lambda: shop.machines() == before)


def quota(shop: Shop) -> None:
    """A quota on limits admits the job of a rollback."""
    shop.namespace.run("kubectl", "create", "quota", "q", "--hard=limits.memory=3200Mi")
    until("the quota counts", lambda: shop.namespace.get("resourcequotas/q").get("status", {}).get("used"))
    hooks = shop.namespace.run("helm", "get", "hooks", "shop")
    with tempfile.NamedTemporaryFile("w") as file:
        print(hooks, file=file, flush=True)
        shop.namespace.run("kubectl", "create", "--filename", file.name)
    until("the job has a pod", lambda: shop.namespace.get("pods?labelSelector=app=shop-remove-nodes")["items"])


def main(control_plane: str) -> None:
    """Runs all scenarios."""
    shop = Shop(control_plane, "three", "resources.limits.memory=1Gi")
    drain(shop)
    quota(shop)
    restarts(shop)
    alone = Shop(control_plane, "one", r"nodeSelector.kubernetes\.io/hostname=machine-1")
    assert alone.machines() == ["machine-1"] * 3
    earlier = Shop(control_plane, "earlier", "separateMachines=preferred")
    assert "WARNING" in earlier.notes
    assert "WARNING" not in shop.notes
    earlier.namespace.run("kubectl", "delete", "statefulset", "shop", "--cascade=orphan")
    assert "DoNotSchedule" not in earlier.upgrade("separateMachines=")
    assert "DoNotSchedule" in alone.upgrade("separateMachines=")


if __name__ == "__main__":
    main(sys.argv[1])
