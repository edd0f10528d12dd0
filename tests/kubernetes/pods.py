"""Runs the scheduled pods of a namespace as Docker containers, in place of a kubelet.

A container has its pod's command, variables, volumes, user and DNS name. Its probes and its exit code become the
pod's status. A pod may have only one container. Services have no addresses, and no network policy is enforced.
"""

import base64
import http.client
import json
import os
import re
import ssl
import subprocess
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path

from control_plane import CommandError, Json, Namespace, run

PAUSE_S = 0.5
RESTART_PAUSE_S = 3

# A kubelet does not verify certificates either.
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname = False
UNVERIFIED.verify_mode = ssl.CERT_NONE


def call(address: str, tls: bool, path: str, body: Json | None = None, token: str = "") -> tuple[int, bytes]:
    """Sends a GET to a container, or a POST with a body. The status is 0 if there is no answer."""
    connection = (
        http.client.HTTPSConnection(address, timeout=3, context=UNVERIFIED)
        if tls
        else http.client.HTTPConnection(address, timeout=3)
    )
    headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
    with closing(connection), suppress(OSError, http.client.HTTPException):
        connection.request("POST" if body else "GET", path, json.dumps(body) if body else None, headers)
        response = connection.getresponse()
        return response.status, response.read()
    return 0, b""


def expand(text: str, variables: dict[str, str]) -> str:
    """Replaces `$(NAME)` as Kubernetes does."""
    return re.sub(r"\$\$|\$\((\w+)\)", lambda found: variables.get(found[1], found[0]) if found[1] else "$", text)


class Pods:
    """The pods of a namespace, on a Docker network without a route out."""

    def __init__(self, namespace: Namespace, directory: Path, label: str) -> None:
        self.namespace = namespace
        self.directory = directory
        self.label = label
        self.network = f"rollcall-{namespace.name}"
        # Pods of these names do not start, as if their machines were slow.
        self.held: set[str] = set()
        self.latest: dict[str, Pod] = {}
        self.closed = threading.Event()
        run("docker", "network", "create", "--internal", "--label", label, self.network)
        self._threads = ThreadPoolExecutor(max_workers=32)
        self._work: dict[str, Future[None]] = {}
        self._work["follow"] = self._threads.submit(self._follow)

    def check(self) -> None:
        """Raises the error of any thread."""
        for work in list(self._work.values()):
            if work.done():
                work.result()

    def close(self) -> None:
        """Removes the containers and the network."""
        self.closed.set()
        self._threads.shutdown()
        run("docker", "network", "rm", self.network)

    def volume(self, claim: str) -> Path:
        """The directory of a claim. A new claim of the same name has another one."""
        return self.directory / str(self.namespace.get(f"persistentvolumeclaims/{claim}")["metadata"]["uid"])

    def _follow(self) -> None:
        while not self.closed.wait(PAUSE_S):
            for item in self.namespace.get("pods")["items"]:
                name, uid = item["metadata"]["name"], item["metadata"]["uid"]
                if "nodeName" not in item["spec"]:
                    continue
                if uid not in self._work:
                    self.latest[name] = Pod(self, item)
                    self._work[uid] = self._threads.submit(self.latest[name].live)
                if "deletionTimestamp" in item["metadata"]:
                    self.latest[name].deleted = True


class Pod:
    """One pod, from its scheduling to its deletion."""

    def __init__(self, pods: Pods, item: Json) -> None:
        self._pods = pods
        self._metadata, self._spec = item["metadata"], item["spec"]
        (self._container,) = self._spec["containers"] + self._spec.get("initContainers", [])
        self.name: str = self._metadata["name"]
        self.uid: str = self._metadata["uid"]
        self.container = f"{self.name}-{self.uid}"
        self.log = pods.directory / f"{self.name}.log"
        self.address = ""
        self.deleted = False
        self.was_ready = False
        self.restarts = 0

    def live(self) -> None:
        """Runs the container by the pod's restart policy, and completes the pod's deletion."""
        while self.name in self._pods.held and self._is_wanted():
            time.sleep(PAUSE_S)
        while self._is_wanted():
            code = self._run()
            if self._spec["restartPolicy"] == "Never":
                self._report("Failed" if code else "Succeeded", ready=False)
                return
            if self._is_wanted():
                self._report("Running", ready=False)
                self.restarts += 1
                time.sleep(RESTART_PAUSE_S)
        if self.deleted:
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
            self._pods.namespace.request("DELETE", f"pods/{self.name}", options)

    def probe(self, kind: str) -> int:
        """The status that the `liveness` or `readiness` probe gets."""
        get = self._container[f"{kind}Probe"]["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in self._container["ports"]}
        address = f"{self.address}:{ports.get(get['port'], get['port'])}"
        return call(address, get["scheme"] == "HTTPS", get["path"])[0] if self.address else 0

    def _is_wanted(self) -> bool:
        return not (self.deleted or self._pods.closed.is_set())

    def _run(self) -> int | None:
        run("docker", "create", *self._arguments())
        with self.log.open("a") as log:
            process = subprocess.Popen(["docker", "start", "--attach", self.container], stdout=log, stderr=log)
        try:
            self._watch(process)
            if self.deleted:
                self._stop()
            return process.poll()
        finally:
            self.address = ""
            run("docker", "rm", "--force", "--volumes", self.container)
            process.wait()

    def _watch(self, process: subprocess.Popen[bytes]) -> None:
        reported = None
        while self._is_wanted() and process.poll() is None:
            time.sleep(PAUSE_S)
            if "readinessProbe" not in self._container:
                continue
            template = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
            self.address = self.address or run("docker", "inspect", "-f", template, self.container).strip()
            ready = self.probe("readiness") == 200
            self.was_ready |= ready
            assert ready or self.probe("liveness") in (0, 200), f"a kubelet would kill {self.name}"
            if ready != reported:
                self._report("Running", ready)
                reported = ready

    def _stop(self) -> None:
        if hook := self._container.get("lifecycle", {}).get("preStop"):
            with suppress(CommandError):
                run("docker", "exec", self.container, *hook["exec"]["command"])
        run("docker", "stop", "-t", str(self._spec["terminationGracePeriodSeconds"]), self.container)

    def _report(self, phase: str, ready: bool) -> None:
        now = time.strftime("%FT%TZ", time.gmtime())
        condition = {"type": "Ready", "status": str(ready), "lastTransitionTime": now}
        status: Json = {"phase": phase, "conditions": [condition]}
        if self.address:
            status |= {"podIP": self.address, "podIPs": [{"ip": self.address}, {"$patch": "replace"}]}
        self._pods.namespace.request("PATCH", f"pods/{self.name}/status", {"status": status})

    def _arguments(self) -> list[str]:
        security = self._spec["securityContext"] | self._container["securityContext"]
        arguments = ["--name", self.container, "--label", self._pods.label, "--pull=never", "--no-healthcheck"]
        arguments += ["--network", self._pods.network, "--hostname", self.name]
        # Names of absent pods are not passed on to this machine's name servers.
        arguments += ["--dns=127.0.0.1", "--dns-search=."]
        if service := self._spec.get("subdomain"):
            domain = f"{service}.{self._metadata['namespace']}.svc"
            arguments += ["--network-alias", f"{self.name}.{domain}", "--network-alias", domain]
        arguments += [f"--user={security['runAsUser']}:{security['runAsGroup']}"]
        arguments += [f"--group-add={security['fsGroup']}", f"--read-only={security['readOnlyRootFilesystem']}"]
        # The namespace admits no pod without these two.
        arguments += ["--cap-drop=ALL", "--security-opt=no-new-privileges"]
        arguments += [f"--volume={self._mount(mount)}" for mount in self._container.get("volumeMounts", [])]
        variables = self._variables()
        arguments += [f"--env={name}={value}" for name, value in variables.items()]
        command = [expand(word, variables) for word in self._container["command"] + self._container.get("args", [])]
        return [*arguments, "--entrypoint", command[0], self._container["image"], *command[1:]]

    def _variables(self) -> dict[str, str]:
        fields = {f"metadata.{field}": self._metadata[field] for field in ("name", "namespace", "uid")}
        fields |= {f"metadata.labels['{key}']": value for key, value in self._metadata["labels"].items()}
        variables: dict[str, str] = {}
        for variable in self._container.get("env", []):
            name, source = variable["name"], variable.get("valueFrom")
            if not source:
                variables[name] = expand(variable.get("value", ""), variables)
            elif "fieldRef" in source:
                variables[name] = fields.get(source["fieldRef"]["fieldPath"], "")
            else:
                ((kind, reference),) = source.items()
                data = self._data("secrets" if kind == "secretKeyRef" else "configmaps", reference["name"])
                if reference["key"] in data or not reference.get("optional"):
                    variables[name] = data[reference["key"]].decode()
        return variables

    def _data(self, kind: str, name: str) -> dict[str, bytes]:
        data = self._pods.namespace.get(f"{kind}/{name}").get("data", {})
        return {key: base64.b64decode(text) if kind == "secrets" else text.encode() for key, text in data.items()}

    def _mount(self, mount: Json) -> str:
        (volume,) = (volume for volume in self._spec["volumes"] if volume["name"] == mount["name"])
        if secret := volume.get("secret"):
            path = self._pods.directory / f"{self.uid}-{volume['name']}"
            path.mkdir(exist_ok=True)
            for key, content in self._data("secrets", secret["secretName"]).items():
                (path / key).write_bytes(content)
                (path / key).chmod(secret["defaultMode"])
        else:
            path = self._pods.volume(volume["persistentVolumeClaim"]["claimName"])
            path.mkdir(exist_ok=True)
        os.chown(path, 0, self._spec["securityContext"]["fsGroup"])
        path.chmod(0o2770)
        return f"{path}:{mount['mountPath']}:{'ro' if secret or mount.get('readOnly') else 'rw'}"
