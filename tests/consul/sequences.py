"""Makes a sequence of requests from a seed. There are few IDs, so that requests meet each other's results."""

import random
from dataclasses import dataclass
from typing import Any

from backends import DOWN
from servers import MACHINES

# The path of a step that sends no request, but gives the machine's backends the state in its body.
BACKENDS = "backends"
# Every machine uses these IDs. The name of a service is the part before the hyphen.
SHARED_IDS = ("web", "web-1", "db")
# Machines without an agent, for `catalog/register`.
EXTERNAL = {"ext1": "127.0.61.101", "ext2": "127.0.61.102"}

_STATUSES = ("passing", "passing", "passing", "warning", "critical")
_TAGS = ("blue", "blue", "Blue", "v1.2", "", "größe", "rule=" + "Host(`a.example`) || " * 20)
_PROBES: dict[str, list[dict[str, Any]]] = {
    "http": [
        {"HTTP": "http://$machine:$http/health"},
        {"HTTP": "http://$localhost:$http/health"},
        {"HTTP": "http://$machine:$http/moved", "TLSSkipVerify": True},
        {"HTTP": "http://$machine:$http/head", "Method": "HEAD"},
        {"HTTP": "http://$machine:$http/header", "Header": {"X-Key": ["open"]}},
        {"HTTP": "http://$machine:$http/header"},
        {"HTTP": "http://user:word@$machine:$http/login"},
        {"HTTP": "https://$machine:$https/health", "TLSSkipVerify": True},
        {"HTTP": "https://$machine:$https/health"},
    ],
    "tcp": [{"TCP": "$machine:$http"}, {"TCP": "$localhost:$http"}, {"TCP": "$machine:$closed"}],
    "grpc": [{"GRPC": "$machine:$grpc"}, {"GRPC": "$localhost:$grpc/orders"}],
}
_MISTAKES: list[tuple[str, Any]] = [
    ("agent/service/register", {"ID": "web"}),
    ("agent/service/register", {"Name": "web", "Adress": "$machine"}),
    ("agent/service/register", {"Name": "web", "Port": "eighty"}),
    ("agent/service/register", {"Name": "web", "Check": {"TTL": "soon"}}),
    ("agent/service/register", {"Name": "web", "Check": {"TTL": "1h", "Status": "fine"}}),
    ("agent/check/register", {"ServiceID": "web", "TTL": "1h"}),
    ("agent/check/register", {"Name": "empty", "ServiceID": "web"}),
    ("agent/check/update/service:web", {"Status": "fine"}),
    ("agent/service/maintenance/web", None),
    ("agent/maintenance?enable=perhaps", None),
    ("catalog/register", {"Address": EXTERNAL["ext1"], "Service": {"Service": "db"}}),
    ("catalog/deregister", {}),
]


@dataclass(frozen=True)
class Step:
    """A `PUT` from a machine. In the body, `$NAME` is a host, or a port of the backends."""

    machine: str
    path: str
    body: Any = None
    # Whether a check must run or a TTL must end before the result is complete. Other results must show at once.
    takes_time: bool = False


def random_steps(seed: int, count: int) -> list[Step]:
    """Returns the same steps for the same seed. A shorter sequence is the beginning of a longer one."""
    generator = _Generator(seed)
    return [generator.step() for _ in range(count)]


def each_kind_of_check() -> list[Step]:
    """Returns steps in which every check meets every state of its backend, and then every mistake."""
    machine = MACHINES[0]
    probes = [{**probe, "Interval": "1s", "Timeout": "30s"} for kind in _PROBES.values() for probe in kind]
    services = [
        {"ID": id, "Name": id.partition("-")[0], "Port": 80, "Checks": probes[number :: len(SHARED_IDS)]}
        for number, id in enumerate(SHARED_IDS)
    ]
    return [
        *(Step(machine, "agent/service/register", service, takes_time=True) for service in services),
        *(Step(machine, BACKENDS, state, takes_time=True) for state in (429, 503, 200, DOWN)),
        *(Step(machine, path, body) for path, body in _MISTAKES),
    ]


def tags_from_outside() -> list[Step]:
    """Returns steps in which `catalog/register` changes the tags of agents' services.

    No check changes its status after the tags, because Consul's agent may then send its own tags again.
    """
    *machines, tool = MACHINES
    service = {"ID": "db", "Port": 81, "EnableTagOverride": True, "Weights": {"Passing": 1, "Warning": 1}}
    both = {"HTTP": "http://$machine:$http/health", "TCP": "$machine:$closed", "Interval": "1s", "Timeout": "30s"}
    steps = []
    for machine, check in zip(machines, ({"TTL": "1h"}, both), strict=True):
        own = {**service, "Name": "db", "Tags": ["standby"], "Check": check}
        steps.append(Step(machine, "agent/service/register", own, takes_time=True))
        for sender, tags in ((tool, ["v1.2"]), (machine, []), (tool, ["active", "v1.2"])):
            node = {"Node": machine, "Address": machine, "SkipNodeUpdate": True}
            entry = {**node, "Service": {**service, "Service": "db", "Tags": tags}}
            steps.append(Step(sender, "catalog/register", entry))
    return steps + [Step(machine, "agent/service/deregister/db") for machine in machines]


class _Generator:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.machine = MACHINES[0]
        self.takes_time = False
        self.services: dict[str, list[str]] = {machine: [] for machine in MACHINES}
        # A check keeps its kind. Otherwise Consul 1.7.3 runs both kinds, and they overwrite each other's results.
        self.kinds: dict[str, dict[str, str]] = {machine: {} for machine in MACHINES}

    def step(self) -> Step:
        actions = {
            self.register: 24,
            self.deregister: 7,
            self.register_check: 10,
            self.deregister_check: 7,
            self.report: 20,
            self.service_maintenance: 7,
            self.machine_maintenance: 5,
            self.catalog_register: 8,
            self.catalog_deregister: 4,
            self.change_backends: 5,
            self.mistake: 2,
        }
        self.machine, self.takes_time = self.random.choice(MACHINES), False
        [action] = self.random.choices(list(actions), list(actions.values()))
        if not self.services[self.machine] and self.chance(0.5):
            action = self.register
        path, body = action()
        return Step(self.machine, path, body, self.takes_time)

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def some(self, probability: float, **members: Any) -> dict[str, Any]:
        return {name: value for name, value in members.items() if self.chance(probability)}

    def service_id(self) -> str:
        known = self.services[self.machine]
        return self.random.choice(known if known and self.chance(0.75) else SHARED_IDS)

    def check_id(self, *kinds: str) -> str:
        known = [id for id, kind in self.kinds[self.machine].items() if kind in kinds]
        return self.random.choice(known) if known and self.chance(0.85) else f"service:{self.service_id()}"

    def check(self, id: str) -> dict[str, Any]:
        kind = self.random.choice(["ttl"] * 8 + ["http", "http", "tcp", "grpc", "short", "rare"])
        kind = self.kinds[self.machine].setdefault(id, kind)
        if kind == "rare":
            # It is critical before and after its first run, whose time is random.
            return {"HTTP": "http://$machine:$closed/", "Interval": "1h"}
        members = self.some(0.6, Status=self.random.choice(_STATUSES)) | self.some(0.2, Notes="a note")
        if kind == "ttl":
            return {"TTL": self.random.choice(["1h", "90m"]), **members}
        self.takes_time = True
        if kind == "short":
            return {"TTL": "1s", **members}
        probe = self.random.choice(_PROBES[kind])
        if "box" in id and "$localhost" in str(probe):
            # Consul would check the agent's machine, and Rollcall the container.
            probe = _PROBES[kind][0]
        return {**probe, "Interval": "1s", "Timeout": "30s", **members}

    def service(self) -> dict[str, Any]:
        tags = self.random.choices(_TAGS, k=self.random.randrange(4))
        return {"Port": self.random.choice([80, 443, 8080]), "Tags": tags} | self.some(
            0.25,
            Meta=self.some(0.5, version="1.2", zone="a", team=""),
            Weights={"Passing": self.random.randint(1, 9), "Warning": self.random.randint(1, 2)},
            TaggedAddresses={self.random.choice(["grpc", "wan_ipv4"]): {"Address": "127.0.61.99", "Port": 9000}},
        )

    def register(self) -> tuple[str, Any]:
        id, body = self.random.choice(SHARED_IDS), self.service() | self.some(0.6, Address="$machine")
        if self.chance(0.15):
            # A container has its own address, and an ID that no other machine uses: see the difference `others`.
            number = MACHINES.index(self.machine) + 2
            id, body["Address"] = f"web-box{number}", f"127.0.61.{number}{self.random.randrange(2)}"
        self.services[self.machine].append(id)
        body["Name"] = id.partition("-")[0]
        if id != body["Name"] or self.chance(0.5):
            body["ID"] = id
        count, checks = self.random.choice([0, 0, 1, 1, 1, 1, 2, 3]), []
        for number in range(1, count + 1):
            names = self.some(0.2, CheckID=f"{id}-check{number}", Name="ready")
            default = f"service:{id}" if count == 1 else f"service:{id}:{number}"
            checks.append(names | self.check(names.get("CheckID", default)))
        if checks and self.chance(0.6):
            body["Check"] = checks.pop(0)
        if checks:
            body["Checks"] = checks
        return "agent/service/register" + ("?replace-existing-checks=true" if self.chance(0.3) else ""), body

    def deregister(self) -> tuple[str, Any]:
        return f"agent/service/deregister/{self.service_id()}", None

    def register_check(self) -> tuple[str, Any]:
        service = self.service_id()
        id, body = f"{service}-check1", {"ServiceID": service}
        if self.chance(0.2):
            id, body = "disk", {}
        elif service in SHARED_IDS and self.chance(0.3):
            # It moves from service to service.
            id = "open"
        body |= {"ID": id, "Name": "added"} if self.chance(0.5) else {"Name": id}
        return "agent/check/register", body | self.check(id)

    def deregister_check(self) -> tuple[str, Any]:
        id = self.check_id("ttl", "short", "rare", *_PROBES)
        if self.chance(0.15):
            id = self.random.choice(["_node_maintenance", f"_service_maintenance:{self.service_id()}"])
        return f"agent/check/deregister/{id}", None

    def report(self) -> tuple[str, Any]:
        id, status = self.check_id("ttl", "short"), self.random.choice(_STATUSES)
        self.takes_time = self.kinds[self.machine].get(id) == "short"
        if self.chance(0.3):
            return f"agent/check/update/{id}", {"Status": status, "Output": "a text"}
        verb = {"passing": "pass", "warning": "warn", "critical": "fail"}[status]
        return f"agent/check/{verb}/{id}", None

    def service_maintenance(self) -> tuple[str, Any]:
        query = self.random.choice(["true", "true&reason=deployment", "false", "false"])
        return f"agent/service/maintenance/{self.service_id()}?enable={query}", None

    def machine_maintenance(self) -> tuple[str, Any]:
        query = self.random.choice(["true", "true&reason=reboot", "false", "false", "false"])
        return f"agent/maintenance?enable={query}", None

    def catalog_register(self) -> tuple[str, Any]:
        node, id = self.random.choice(list(EXTERNAL)), self.random.choice(["web", "db"])
        check = {"Name": f"{id}-alive", "ServiceID": id} if self.chance(0.8) else {"Name": "ping"}
        check |= self.some(0.8, Status=self.random.choice(_STATUSES))
        body = self.some(0.8, Service={"Service": id, **self.service()}) | self.some(0.5, Check=check)
        return "catalog/register", {"Node": node, "Address": EXTERNAL[node], **body}

    def catalog_deregister(self) -> tuple[str, Any]:
        id = self.random.choice(["web", "db"])
        part = self.random.choice([{}, {"ServiceID": id}, {"CheckID": f"{id}-alive"}, {"CheckID": "ping"}])
        return "catalog/deregister", {"Node": self.random.choice(list(EXTERNAL)), **part}

    def change_backends(self) -> tuple[str, Any]:
        self.takes_time = True
        return BACKENDS, self.random.choice([200, 200, 429, 503, DOWN])

    def mistake(self) -> tuple[str, Any]:
        return self.random.choice(_MISTAKES)
