"""What operators do with the Helm chart. The gate runs `short`, and ./scripts/long/test-chart runs all."""

import argparse
import os
import secrets
import shutil
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from control_plane import Namespace, run
from pods import Pods
from release import CHART, ROOT, Release, refused, unpack_previous_chart


def short(release: Release) -> None:
    """The first pod loses its volume, and then the cluster shrinks to that pod."""
    release.install("settings.drain_ms=0")
    release.settled(3)
    # The gate keeps the machine so busy that this client may pause for long.
    with release.heartbeats(ttl_ms=120_000):
        start_first_pod_empty(release, looks=4)
        release.upgrade("replicas=1")
        release.settled(1)


def first_node(release: Release) -> None:
    """P17 with the default values, and for longer than any timeout of a node."""
    release.install()
    with release.heartbeats():
        start_first_pod_empty(release, looks=40)


def start_first_pod_empty(release: Release, looks: int) -> None:
    """Stops all pods, and starts the first one alone with a new volume. It must wait for the others."""
    before = release.settled(3)
    release.register("kept")
    old = release.pods.latest["shop-0"]
    release.pods.held = set(before)
    release.delete("pvc/data-shop-0", *(f"pod/{name}" for name in before))
    release.pods.held.remove("shop-0")
    release.until("a new first pod", lambda: release.pods.latest["shop-0"] is not old)
    first = release.pods.latest["shop-0"]
    statuses: list[int] = []

    def has_waited() -> bool:
        statuses.append(first.probe("readiness"))
        assert not first.was_ready, "the empty pod is ready"
        return statuses.count(503) >= looks

    release.until("the first pod says that it is not ready", has_waited)
    release.pods.held.clear()
    assert release.answer("/api/services?consistency=local", pod="shop-0")["services"]
    assert release.settled(3)["shop-0"] not in before.values()
    assert "kept" in release.instances("shop-0")


def scale(release: Release) -> None:
    """3, 5, 3 and 1 pods, and rollbacks in both directions, with the volumes of removed nodes."""
    release.install()
    release.settled(3)
    with release.heartbeats():
        for count in (5, 3, 1):
            release.upgrade(f"replicas={count}")
            release.settled(count)
        for revision, count in (("2", 5), ("1", 3)):
            release.helm("rollback", "shop", revision)
            release.settled(count)


def replace(release: Release) -> None:
    """Pods get new nodes: after a lost volume, and after a removal while the pod runs or is away."""
    release.install()
    before = release.settled(3)
    with release.heartbeats():
        release.delete("pvc/data-shop-0", "pod/shop-0")
        release.settled(3)
        release.exec("shop-0", "rollcall", "cluster", "remove", "shop-2")
        release.delete("pod", "shop-2")
        release.settled(3)
        release.pods.held = {"shop-1"}
        release.delete("pod", "shop-1")
        release.exec("shop-0", "rollcall", "cluster", "remove", "shop-1")
        release.pods.held.clear()
        assert set(release.settled(3).values()).isdisjoint(before.values())


def refusals(release: Release) -> None:
    """A change that cannot succeed changes nothing, and the steps that the chart names work."""
    release.install("storage.size=1.5Gi")
    before = release.settled(3)
    for values, reason in {
        "storage.size=9Gi": "--cascade=orphan",
        "storage.class=fast": "keep their class",
        "backups.enabled=true": "Stop all nodes",
        "fullnameOverride=other": "set fullnameOverride=shop",
        "restore.claim=backups": "helm uninstall",
    }.items():
        with refused(reason):
            release.upgrade(f"replicas=1,{values}")
    release.kubectl("delete", "statefulset", "shop", "--cascade=orphan")
    release.upgrade("storage.size=9Gi")
    assert release.settled(3) == before

    release.pods.held = {"shop-1", "shop-2"}
    release.delete("pod", "shop-1", "shop-2")
    with refused("pre-upgrade hooks failed"):
        release.upgrade("replicas=1")
    # A rollback that removes no pod needs no quorum.
    release.helm("rollback", "shop", "2")
    release.pods.held.clear()
    assert release.settled(3) == before

    release.kubectl("scale", "statefulset/shop", "--replicas=4")
    release.settled(4)
    with refused("add `--force-conflicts --set removeNodes=true`"):
        release.upgrade("replicas=3")
    release.upgrade("replicas=3,removeNodes=true", "--force-conflicts")
    assert release.settled(3) == before


def upgrade(release: Release) -> None:
    """A release of the previous chart gets today's chart and image, goes back, and gets them one after the other."""
    released = unpack_previous_chart(release.pods.directory)
    release.helm("install", "shop", str(released), "--set", f"image={release.image}:previous")
    before = release.settled(3)
    with release.heartbeats():
        for step in (
            ["upgrade", "shop", str(release.chart), "--reuse-values", "--set", f"image={release.image}"],
            ["rollback", "shop"],
            ["upgrade", "shop", str(released), "--set", f"image={release.image}"],
            ["upgrade", "shop", str(release.chart), "--reset-then-reuse-values"],
        ):
            release.helm(*step)
            assert release.settled(3) == before
        release.delete("pvc/data-shop-0", "pod/shop-0")
        assert release.settled(3)["shop-0"] not in before.values()


def dependency(release: Release) -> None:
    """As a dependency, the chart leaves the release's name to its parent, unless its volumes have that name."""
    parent = release.pods.directory / "parent"
    shutil.copytree(release.chart, parent / "charts/rollcall")
    (parent / "Chart.yaml").write_text("{apiVersion: v2, name: parent, version: 1.0.0}")
    # No machine has this label, because only the names matter.
    (parent / "values.yaml").write_text("rollcall: {image: 'a:1', replicas: 1, podSpec: {nodeSelector: {a: b}}}")
    release.helm("install", "old", str(parent), "--set", "rollcall.fullnameOverride=old")
    release.kubectl("annotate", "service", "old", "rollcall/chart-")
    for name in ("old", "new", "old", "new"):
        release.helm("upgrade", "--install", name, str(parent), "--set", "rollcall.enabled=true")
    assert release.kubectl("get", "statefulsets", "-o", "jsonpath={.items[*].metadata.name}") == "new-rollcall old"


def manifest(release: Release) -> None:
    """The manifest runs without Helm, in any namespace, and Helm adopts it."""
    file = release.pods.directory / "rollcall.yaml"
    file.write_text((ROOT / f"{CHART}.yaml").read_text().replace("rollcall:latest", release.image))
    release.kubectl("apply", "-f", str(file))
    release.kubectl("rollout", "status", "statefulset/rollcall", "--timeout=5m")
    flags = ["--take-ownership", "--force-conflicts", "--wait", "--set", f"image={release.image}"]
    release.helm("install", "rollcall", str(release.chart), *flags)
    release.exec("rollcall-0", "rollcall", "cluster", "wait", "--ready", "--voters", "3")


def restore(release: Release) -> None:
    """A new cluster from a scheduled backup, from a backup in a secret, and from one pod's volume."""
    release.install("backups.enabled=true", "settings.backup_every=1m")
    claims = {release.pods.volume(f"backups-{pod}"): f"backups-{pod}" for pod in release.settled(3)}

    def backups() -> set[Path]:
        return {file for directory in claims for file in directory.glob("*.backup")}

    earlier = release.until("the first backup", backups)
    release.register("saved")
    backup = release.until("the next backup", lambda: backups() - earlier).pop()
    release.kubectl("create", "secret", "generic", "copy", f"--from-file=roll.backup={backup}")
    for values, lost, expected in (
        (f"restore.claim={claims[backup.parent]}", (0, 1, 2), {"saved"}),
        ("restore.secret=copy,restore.file=roll.backup,restore.epoch=2", (0, 1, 2), {"saved"}),
        ("recover.pod=shop-1", (0, 2), {"saved", "later"}),
    ):
        release.register("later")
        assert "later" in release.instances("shop-1")
        release.helm("uninstall", "shop")
        release.rolled_out(0)
        volumes = [f"data-shop-{number}" for number in lost]
        with refused(f"delete pvc {' '.join(volumes)}"):
            release.install(values)
        release.kubectl("delete", "pvc", *volumes)
        release.install("backups.enabled=true", values)
        nodes = release.settled(3)
        assert all(release.instances(pod) == expected for pod in nodes)
        # The value stays in the release, without an effect.
        release.upgrade("service.type=NodePort,insecure=true")
        assert release.settled(3) == nodes


def create_certificates(release: Release) -> None:
    """Creates both secrets, as the manual does without cert-manager."""
    domain = f"shop.{release.namespace.name}.svc"
    container = ["--rm", "--network=none", "--user=0", f"--volume={release.pods.directory}:/out", release.image]
    run("docker", "run", *container, "tls", "init", "/out/tls", "--node", f"*.{domain},shop-api")
    node = release.pods.directory / "tls" / f"_wildcard.{domain}"
    for secret, own, authority in (("shop-tls", "tls", "client-ca"), ("shop-peer-tls", "peer", "peer-ca")):
        files = f"tls.crt={node}/{own}.pem,tls.key={node}/{own}.key,ca.crt={node.parent}/{authority}.pem"
        release.kubectl("create", "secret", "generic", secret, f"--from-file={files}")


def follow_notes(release: Release, notes: str) -> None:
    """The command of the notes must work, requests must need a token, and no log may have it."""
    (line,) = (line for line in notes.splitlines() if "cluster status" in line)
    assert "shop-2" in release.exec("shop-0", *line.partition(" -- ")[2].split())
    with refused("401"):
        release.exec("shop-0", "rollcall", "cluster", "status", "--token", "wrong")
    assert not any(release.token in pod.log.read_text() for pod in release.pods.latest.values())


def secure(release: Release) -> None:
    """TLS and a given first token, with which Helm also removes nodes."""
    create_certificates(release)
    release.tls, release.token = True, f"rctoken-{secrets.token_hex(8)}-{secrets.token_hex(32)}"
    release.kubectl("create", "secret", "generic", "first", f"--from-literal=token={release.token}")
    notes = release.install("tls.enabled=true,auth=true,firstTokenSecret=first,podSecurityContext.runAsUser=2000")
    release.settled(3)
    with release.heartbeats():
        release.delete("pvc/data-shop-0", "pod/shop-0")
        release.settled(3)
        release.upgrade("replicas=5")
        release.settled(5)
        release.helm("rollback", "shop")
        release.settled(3)
    follow_notes(release, notes)


def secure_later(release: Release) -> None:
    """A running release gets TLS, a generated token and backups, by the steps that the chart names."""
    release.install()
    before = release.settled(3)
    release.register("kept")
    create_certificates(release)
    with refused("delete statefulset shop --cascade=foreground"):
        release.upgrade("tls.enabled=true,auth=true")
    release.kubectl("delete", "statefulset", "shop", "--cascade=foreground")
    notes = release.upgrade("tls.enabled=true,auth=true,backups.enabled=true")
    release.rolled_out(3)
    release.tls, release.token = True, release.exec("shop-0", "cat", "/data/admin.token").strip()
    assert release.settled(3) == before
    assert release.instances() == {"kept"}
    follow_notes(release, notes)


ALL: tuple[Callable[[Release], None], ...] = (
    short,
    first_node,
    scale,
    replace,
    refusals,
    upgrade,
    dependency,
    manifest,
    restore,
    secure,
    secure_later,
)


def main() -> None:
    """Runs each scenario in a namespace of its own, until one fails."""
    scenarios = {scenario.__name__.replace("_", "-"): scenario for scenario in ALL}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--control-plane", required=True, help="its name")
    parser.add_argument("--image", required=True, help="without a tag; the scenario `upgrade` needs IMAGE:previous")
    parser.add_argument("--label", default="rollcall.test=chart", help="for containers and networks")
    parser.add_argument("scenario", nargs="*", default=list(scenarios))
    options = parser.parse_args()
    if not set(options.scenario) <= set(scenarios):
        parser.error(f"the scenarios are: {', '.join(scenarios)}")
    for name in options.scenario:
        began = time.monotonic()
        namespace = Namespace(options.control_plane, f"{name}-{os.getpid()}")
        with (
            tempfile.TemporaryDirectory(prefix="rollcall-") as directory,
            closing(Pods(namespace, Path(directory), options.label)) as pods,
        ):
            try:
                scenarios[name](Release(pods, options.image))
            except BaseException:
                for log in sorted(pods.directory.glob("*.log")):
                    print(f"---- {log.name}", *log.read_text().splitlines()[-20:], sep="\n")
                print(namespace.run("kubectl", "get", "pods,pvc,jobs"), flush=True)
                raise
            finally:
                pods.check()
        print(f"passed: {name}, {time.monotonic() - began:.0f} s", flush=True)


if __name__ == "__main__":
    main()
