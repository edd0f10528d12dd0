"""Asks a registry what its clients would ask, and brings the answers into one form."""

import re
import subprocess
from typing import Any

from sequences import EXTERNAL, SHARED_IDS
from servers import MACHINES, SERVER, Registry

# A service, a check, a machine, a DNS record, or an error.
Row = dict[str, Any]
# The rows of each question, in any order.
View = dict[str, list[Row]]

_LISTS = (
    "health/service/web",
    "health/service/db",
    "health/service/web?passing",
    "health/service/db?passing",
    "health/service/web?tag=blue",
    "health/checks/web",
    "health/state/any",
    "health/state/critical",
    "catalog/services",
    "catalog/service/web",
    "catalog/service/db?tag=v1.2",
    "catalog/nodes",
    *(f"{route}/node/{node}" for route in ("health", "catalog") for node in (MACHINES[0], next(iter(EXTERNAL)))),
)
_AT_AGENTS = ("agent/services", "agent/checks", *(f"agent/service/{id}" for id in SHARED_IDS))
# Each question with the service and the tag that it means.
DNS = {
    "web.service.consul A": ("web", None),
    "web.service.dc1.consul SRV": ("web", None),
    "db.service.dc1.consul A": ("db", None),
    "_db._tcp.service.consul SRV": ("db", None),
    "blue.web.service.consul A": ("web", "blue"),
    "_web._blue.service.consul SRV": ("web", "blue"),
    "v1.2.web.service.consul A": ("web", "v1.2"),
}
_SERVICE = ("ID", "Service", "Address", "Port", "Tags", "Meta", "Weights", "TaggedAddresses", "EnableTagOverride")
_CHECK = ("Node", "CheckID", "Name", "Status", "Notes", "ServiceID", "ServiceName", "Type")


def look(registry: Registry) -> View:
    """Asks all questions."""
    view = {path: _ask(registry, MACHINES[0], path) for path in _LISTS}
    view |= {f"{path} at {machine}": _ask(registry, machine, path) for machine in MACHINES for path in _AT_AGENTS}
    return {question: sorted(rows, key=str) for question, rows in (view | _resolve(registry)).items()}


def _members(value: Row, names: tuple[str, ...]) -> Row:
    # Consul itself varies between an absent member, null and an empty value.
    return {name: value[name] for name in names if value.get(name)}


def _node(node: Row) -> Row:
    return {"Node": node["Node"], "NodeAddress": node["Address"]}


def _ask(registry: Registry, machine: str, path: str) -> list[Row]:
    status, answer = registry.send(machine, "GET", path)
    if status != 200:
        return [{"Error": status}]
    match path.split("/")[:2]:
        case ["agent", "service"]:
            return [_members(answer, _SERVICE)]
        case ["agent", "services"]:
            return [_members(service, _SERVICE) for service in answer.values()]
        case ["agent", "checks"]:
            return [_members(check, _CHECK) for check in answer.values()]
        case ["catalog", "services"]:
            return [{"Service": name, "Tags": sorted(tags)} for name, tags in answer.items()]
        case ["catalog", "service"]:
            return [_node(entry) | _members(_service_in_catalog(entry), _SERVICE) for entry in answer]
        case ["catalog", "nodes"]:
            return [_node(node) for node in answer]
        case ["catalog", "node"]:
            services = answer["Services"].values() if answer else []
            return [_node(answer["Node"]) | _members(service, _SERVICE) for service in services]
        case ["health", "service"]:
            return [
                _node(entry["Node"])
                | _ambiguity(entry, answer)
                | _members(entry["Service"], _SERVICE)
                | {"Checks": sorted((_members(check, _CHECK) for check in entry["Checks"]), key=_check_id)}
                for entry in answer
            ]
        case _:
            return [_members(check, _CHECK) for check in answer]


def _ambiguity(entry: Row, entries: list[Row]) -> Row:
    """The IDs of nodes are random, but Traefik tells the services of agents apart by them."""
    keys = [(it["Node"]["ID"], it["Service"]["ID"]) for it in entries if it["Node"]["Node"] not in EXTERNAL]
    return {"SharesNodeID": True} if keys.count((entry["Node"]["ID"], entry["Service"]["ID"])) > 1 else {}


def _check_id(check: Row) -> str:
    return str(check["CheckID"])


def _service_in_catalog(entry: Row) -> Row:
    return {name: entry.get(f"Service{name}") for name in _SERVICE} | {"Service": entry["ServiceName"]}


def _resolve(registry: Registry) -> View:
    # Over UDP, Consul sends three records at most.
    options = ["+tcp", "+keepopen", "+time=60", "+noall", "+comments", "+answer", "+additional"]
    command = ["dig", "-r", f"@{SERVER}", "-p", str(registry.dns_port), *options, *" ".join(DNS).split()]
    answers = subprocess.run(command, capture_output=True, text=True, check=True).stdout.split("status: ")[1:]
    view: View = {}
    for question, answer in zip(DNS, answers, strict=True):
        addresses = re.findall(r"^(\S+)\s+\d+\s+IN\s+A\s+(\S+)$", answer, re.MULTILINE)
        if not answer.startswith("NOERROR"):
            view[question] = [{"Error": answer.partition(",")[0]}]
        elif question.endswith("SRV"):
            targets = re.findall(r"\sSRV\s+\d+ \d+ (\d+) (\S+)$", answer, re.MULTILINE)
            found = {(dict(addresses).get(target), int(port)) for port, target in targets}
            view[question] = [{"A": address, "Port": port} for address, port in found]
        else:
            view[question] = [{"A": address} for _, address in addresses]
    return view
