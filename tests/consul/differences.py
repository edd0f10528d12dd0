"""Turns Consul's answers into those that Rollcall must give.

Each rule has the name of a row in the manual's list of differences. Rules change only Consul's answers, so whatever
Rollcall says is compared with an exact value.
"""

import json
import re
from collections.abc import Callable, Iterator
from pathlib import Path

from sequences import Step
from servers import MACHINES, SERVER
from views import DNS, Row, View

PAGE = "docs/protocols/consul-differences.md"

_SERVICES = ("health/service/web", "health/service/db")


def documented() -> set[str]:
    """Returns the names in the manual's list."""
    page = (Path(__file__).parents[2] / PAGE).read_text(encoding="utf-8")
    return set(re.findall(r"^\| `([a-z-]+)` \|", page, re.MULTILINE))


def _lists(view: View) -> Iterator[list[Row]]:
    for rows in view.values():
        yield rows
        yield from (row["Checks"] for row in rows if "Checks" in row)


def _rows(view: View) -> Iterator[Row]:
    return (row for rows in _lists(view) for row in rows)


def _at(view: View, route: str) -> Iterator[tuple[str, list[Row]]]:
    """The answers of a route, each with the rest of its question."""
    return ((question.removeprefix(route), rows) for question, rows in view.items() if question.startswith(route))


def _services(view: View) -> list[Row]:
    return [service for question in _SERVICES for service in view[question]]


def _no_agents(view: View) -> None:
    for rows in _lists(view):
        rows[:] = [row for row in rows if row.get("CheckID") != "serfHealth" and row.get("Service") != "consul"]
    in_use = {service["Node"] for service in _services(view)}
    view["catalog/nodes"] = [node for node in view["catalog/nodes"] if node["Node"] in in_use]


def _has_no_check(service: Row) -> bool:
    return not any("ServiceID" in check and check.get("Type") != "maintenance" for check in service["Checks"])


def _implied_check(view: View) -> None:
    for question, services in _at(view, "health/service/"):
        for service in filter(_has_no_check, services):
            node, id, name = service["Node"], service["ID"], service["Service"]
            check = {"Node": node, "CheckID": f"service:{id}", "Name": f"Service '{name}' check", "Type": "ttl"}
            check |= {"Status": "passing", "ServiceID": id, "ServiceName": name}
            service["Checks"] = sorted([*service["Checks"], check], key=lambda check: check["CheckID"])
            if question == name:
                for other in (
                    "health/state/any",
                    f"health/checks/{name}",
                    f"health/node/{node}",
                    f"agent/checks at {node}",
                ):
                    view.get(other, []).append(dict(check))


def _tags_from_outside(view: View) -> None:
    tags = {(it["Node"], it["ID"]): it.get("Tags") for it in _services(view)}
    for question, services in _at(view, "agent/service"):
        for service in (it for it in services if it.get("EnableTagOverride")):
            service["Tags"] = tags[question.rpartition(" at ")[2], service["ID"]]
            if not service["Tags"]:
                del service["Tags"]


def _address(view: View) -> None:
    for question, rows in view.items():
        for service in (row for row in rows if "ID" in row):
            service.setdefault("Address", service.get("NodeAddress") or question.rpartition(" at ")[2])


def _host_is_node(view: View) -> None:
    hosts = {(it["Node"], it["ID"]): it["Address"] for it in _services(view) if it["Node"] in MACHINES}
    elsewhere = {(node, host) for (node, _), host in hosts.items() if node != host}
    for _, checks in _at(view, "health/state/"):
        of_machines = [check for check in checks if "ServiceID" not in check]
        checks += [
            check | {"Node": host} for node, host in elsewhere for check in of_machines if check["Node"] == node
        ]
    for row in _rows(view):
        if host := hosts.get((row.get("Node"), row.get("ID") or row.get("ServiceID"))):
            for part in (row, *row.get("Checks", [])):
                part.update({name: host for name in ("Node", "NodeAddress") if name in part})
    for node, rows in (*_at(view, "health/node/"), *_at(view, "catalog/node/")):
        rows[:] = [row for row in rows if row["Node"] == node]
    nodes = sorted({(service["Node"], service["NodeAddress"]) for service in _services(view)})
    view["catalog/nodes"] = [{"Node": node, "NodeAddress": address} for node, address in nodes]


def _all_machines(view: View) -> None:
    for route in ("agent/services at ", "agent/checks at "):
        everything = [row for _, rows in _at(view, route) for row in rows]
        for machine in MACHINES:
            view[route + machine] = [
                row for row in everything if row.get("CheckID") != "_node_maintenance" or row["Node"] == machine
            ]


def _repeated_tags(view: View) -> None:
    for row in _rows(view):
        if "Tags" in row:
            row["Tags"] = list(dict.fromkeys(row["Tags"]))


def _texts(view: View) -> None:
    for row in _rows(view):
        if row.get("Type") == "maintenance" and "no reason" in row.get("Notes", ""):
            del row["Notes"]


def _dns_warning(view: View) -> None:
    for question, (name, tag) in DNS.items():
        passing = view[f"health/service/{name}?passing"]
        passing = [it for it in passing if tag is None or tag in map(str.lower, it.get("Tags", []))]
        if targets := {(it["Address"], port) for it in passing for port in (None, it["Port"])}:
            view[question] = [record for record in view[question] if (record["A"], record.get("Port")) in targets]


# In the order in which they apply.
_OF_VIEWS: dict[str, Callable[[View], None]] = {
    "no-agents": _no_agents,
    "implied-check": _implied_check,
    "tags-from-outside": _tags_from_outside,
    "address": _address,
    "host-is-node": _host_is_node,
    "all-machines": _all_machines,
    "repeated-tags": _repeated_tags,
    "texts": _texts,
    "dns-warning": _dns_warning,
}


def expected_view(consul: View, seen: set[str]) -> View:
    """Returns what Rollcall must show. Adds the names of the rules that had an effect to `seen`."""
    view: View = json.loads(json.dumps(consul))
    for name, rule in _OF_VIEWS.items():
        before = None if name in seen else json.dumps(view)
        rule(view)
        if before and json.dumps(view) != before:
            seen.add(name)
    return view


def _register(**members: object) -> Step:
    return Step(MACHINES[0], "agent/service/register", {"Name": "example", "Port": 80, **members})


_HTTP = {"HTTP": "http://$machine:$http/health", "Interval": "1h"}

# Only one of the two registries carries out each of these requests, so random sequences have none of them.
# Each has the name of its difference, and Rollcall's status. Those without a name prepare the next.
_EXAMPLES: list[tuple[str | None, Step, int]] = [
    ("outside", Step(MACHINES[0], "kv/key", "value"), 501),
    ("outside", Step(MACHINES[0], "session/create"), 501),
    ("outside", Step(MACHINES[0], "txn", []), 501),
    ("sidecar", _register(Connect={"SidecarService": {"Check": {"TTL": "1h"}}}), 400),
    ("check-kinds", _register(Check={"AliasNode": SERVER}), 400),
    ("check-requests", _register(Check={**_HTTP, "Method": "POST"}), 400),
    ("check-requests", _register(Check={**_HTTP, "Body": "text"}), 400),
    ("limits", _register(Port=70_000), 400),
    ("limits", _register(Tags=["two\nlines"]), 400),
    ("limits", _register(Checks=[{"TTL": "1h"}] * 33), 400),
    ("lenient", _register(Colour="blue"), 200),
    ("lenient", _register(Meta={"a.b": "c"}), 200),
    ("lenient", _register(Address="0.0.0.0"), 200),
    (None, _register(ID="own"), 200),
    ("bound", Step(MACHINES[1], "catalog/deregister", {"Node": MACHINES[0], "ServiceID": "own"}), 403),
    (None, _register(ID="box", Address=MACHINES[2], Check={"TTL": "1h"}), 200),
    ("others", Step(MACHINES[1], "agent/check/pass/service:box"), 200),
]

NAMES = {*_OF_VIEWS, *(name for name, _, _ in _EXAMPLES if name), "unknown-id", "client-errors"}


def examples() -> list[Step]:
    """Returns steps after which the registries have different services, so only their statuses are compared."""
    return [step for _, step, _ in _EXAMPLES]


def _reports_to_implied_check(step: Step, before: View) -> bool:
    report = re.fullmatch(r"agent/check/(?:pass|warn|fail|update)/service:(.+)", step.path)
    services = _services(before) if before else []
    return report is not None and any(
        (it["Node"], it["ID"]) == (step.machine, report[1]) and _has_no_check(it) for it in services
    )


def for_rollcall(step: Step, consul: int, before: View) -> Step:
    """Consul refuses a report to an implied check. Rollcall gets it as `pass`, so that both keep the same state."""
    if consul == 500 and _reports_to_implied_check(step, before):
        return Step(step.machine, f"agent/check/pass/{step.path.rpartition('/')[2]}")
    return step


def expected_status(step: Step, consul: int, before: View, seen: set[str]) -> int:
    """Returns the status that Rollcall must answer. `before` is what Consul showed before the step."""
    name, status = _status(step, consul, before)
    if name and status != consul:
        seen.add(name)
    return status


def _status(step: Step, consul: int, before: View) -> tuple[str | None, int]:
    for name, example, status in _EXAMPLES:
        if step == example:
            return name, status
    services = {service["ID"] for service in before.get(f"agent/services at {step.machine}", [])}
    checks = {check["CheckID"] for check in before.get(f"agent/checks at {step.machine}", [])}
    maintenance = {"_node_maintenance", *(f"_service_maintenance:{id}" for id in services)}
    match step.path.split("/"):
        case ["agent", "service", "deregister", id] if id not in services:
            return "unknown-id", 404
        case ["agent", "check", "deregister", id] if id not in checks | maintenance:
            return "unknown-id", 404
        case ["agent", "check", "pass" | "warn" | "fail" | "update", id] if consul == 500:
            if _reports_to_implied_check(step, before):
                return "implied-check", 200
            return ("client-errors", 400) if id in checks else ("unknown-id", 404)
        case ["catalog", _] if "Node" not in step.body:
            return "client-errors", 400
        case _:
            return None, consul
