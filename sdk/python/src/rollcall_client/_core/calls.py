"""One function for each call of the HTTP API."""

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from time import monotonic
from typing import Any, cast
from urllib.parse import quote

from ..arguments import Params, check_text
from ..errors import HistoryGoneError, InvalidRequestError
from ..identity import Identity
from ..service import SearchResult, Service
from . import answers, described
from .granting_cluster import GrantingCluster
from .nodes import Nodes
from .request import Request
from .transport import compression_headers

SERVICES = "/api/services"
SOURCES = "/api/sources"
HEARTBEATS = "/api/heartbeats"
DEREGISTRATIONS = "/api/deregistrations"

TIMEOUT_MIN = 0.001
"""A call that has no time left still fails like every other one."""

PAGE_MAX = 1000
"""The longest page that a node sends."""


def service_path(id: str, *rest: str) -> str:
    """Returns the path of an instance."""
    check_text("an id is a text", id)
    if not id:
        raise ValueError("the id is empty")
    # URLs drop the segments `.` and `..`, unless they are encoded.
    segment = id.replace(".", "%2E") if id in (".", "..") else quote(id, safe="")
    return "/".join((SERVICES, segment, *rest))


def encode(body: Any) -> bytes:
    """Writes a body. JSON has no NaN, and nodes refuse it."""
    return json.dumps(body, ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode()


def time_left(until: float) -> float:
    """Returns the timeout of a request that must end at this time."""
    return max(until - monotonic(), TIMEOUT_MIN)


def read_request(path: str, params: Params = (), consistency: str | None = None) -> Request:
    """A read that includes the client's own writes."""
    if consistency is not None:
        params = (*params, ("consistency", consistency))
    return Request("GET", path, params, can_repeat=True, after_own_writes=consistency != "linearizable")


async def _ask(nodes: Nodes, request: Request, timeout: float | None, *members: str) -> Any:
    """Returns the first answer that is an object with these members."""
    return answers.parse(await nodes.send(replace(request, members=members), timeout), *members)


async def whoami(nodes: Nodes, timeout: float | None) -> Identity:
    """Returns who the client is."""
    request = Request("GET", "/api/whoami", can_repeat=True)
    return Identity.from_raw(await _ask(nodes, request, timeout, "tenant", "role", "verbs", "services"))


async def find(
    nodes: Nodes, filters: Params, limit: int | None, sort: str | None, consistency: str | None, timeout: float | None
) -> list[Service]:
    """Returns the matching instances of all pages."""
    deadline = monotonic() + nodes.limit(timeout)
    if sort is not None:
        filters = (*filters, ("sort", sort))
    while True:
        try:
            return await _all_pages(nodes, filters, limit, consistency, deadline)
        except HistoryGoneError:
            # The registry changed so much meanwhile that no node has the first page's state any more.
            continue


async def _all_pages(
    nodes: Nodes, filters: Params, limit: int | None, consistency: str | None, deadline: float
) -> list[Service]:
    found: list[Service] = []
    cursor: Params = ()
    while limit is None or len(found) < limit:
        size = PAGE_MAX if limit is None else min(limit - len(found), PAGE_MAX)
        page = await _page(nodes, (*filters, ("limit", str(size)), *cursor), consistency, time_left(deadline))
        found += map(Service.from_raw, page["services"])
        if not page.get("next_cursor"):
            break
        cursor = (("cursor", page["next_cursor"]),)
    return found


async def _page(nodes: Nodes, params: Params, consistency: str | None, timeout: float | None) -> Any:
    request = replace(read_request(SERVICES, params, consistency), headers=compression_headers())
    return await _ask(nodes, request, timeout, "services", *_search_members(params))


def _search_members(params: Params) -> tuple[str, ...]:
    """What an answer must have if there is a task, so that a plain list never passes for a search."""
    return ("search",) if "task" in dict(params) else ()


async def search(
    nodes: Nodes, query: Params, limit: int, consistency: str | None, timeout: float | None
) -> SearchResult:
    """Returns the instances that fit the task of a query best."""
    check_text("search() needs a text as 'task'", dict(query).get("task"))
    page = await _page(nodes, (*query, ("limit", str(limit))), consistency, timeout)
    services, method = tuple(map(Service.from_raw, page["services"])), page["search"]
    return SearchResult(services, page["total_count"], method["by"], method.get("reason"), method.get("detail"))


async def get(nodes: Nodes, id: str, timeout: float | None) -> Service:
    """Returns one instance."""
    return Service.from_raw(await _ask(nodes, read_request(service_path(id)), timeout, "id", "lease"))


async def pick(nodes: Nodes, filters: Params, strategy: str | None, timeout: float | None) -> Service:
    """Lets the cluster choose one of the matching instances."""
    if strategy is not None:
        filters = (*filters, ("strategy", strategy))
    members = _search_members(filters)
    picked = await _ask(nodes, read_request(f"{SERVICES}/pick", filters), timeout, "service", *members)
    return Service.from_raw(picked["service"] | {member: picked[member] for member in members})


async def register_by_address(nodes: Nodes, source: Mapping[str, Any], timeout: float | None) -> Service:
    """Lets the nodes read and follow an address. One node gets all the time, because it waits for that address."""
    request = Request("POST", SOURCES, body=encode(source), lane="other_routes")
    return Service.from_raw((await _ask(nodes, request, timeout, "service"))["service"])


async def register(
    nodes: Nodes, document: Mapping[str, Any], timeout: float | None, cluster: GrantingCluster | None = None
) -> Any:
    """Registers an instance. The document has an id, so a repeated request is a renewal."""
    if not described.is_described(document):
        return await _register(nodes, f"{SERVICES}/register", described.registration(document), timeout, cluster)
    return await _register(nodes, SOURCES, described.body(document), timeout, cluster)


async def _register(
    nodes: Nodes, path: str, body: Mapping[str, Any], timeout: float | None, cluster: GrantingCluster | None
) -> Any:
    request = Request("POST", path, body=encode(body), can_repeat=True, cluster=cluster, lane="registrations")
    return await _ask(nodes, request, timeout, "service", "lease")


async def renew(
    nodes: Nodes,
    cluster: GrantingCluster,
    leases: Sequence[int],
    reports: Mapping[int, Mapping[str, Any]],
    timeout: float,
) -> tuple[Any, bool]:
    """Renews many leases of a cluster by one request, and delivers reports.

    Returns the answer, and whether the node got the reports too.
    """
    if reports:
        body = {
            "leases": [lease_id for lease_id in leases if lease_id not in reports],
            "reports": [{"lease_id": lease_id, **values} for lease_id, values in reports.items()],
        }
        try:
            return await _heartbeats(nodes, cluster, body, timeout), True
        except InvalidRequestError as error:
            # One wrong report makes a node refuse the whole request, and must not cost the other leases.
            if not any(field.startswith("reports") for field in error.faults):
                raise
    return await _heartbeats(nodes, cluster, {"leases": list(leases)}, timeout), False


async def _heartbeats(nodes: Nodes, cluster: GrantingCluster, body: Mapping[str, Any], timeout: float) -> Any:
    content, only_renews = encode(body), "reports" not in body
    request = Request(
        "POST", HEARTBEATS, body=content, can_repeat=True, only_renews=only_renews, cluster=cluster, lane="heartbeats"
    )
    return await _ask(nodes, request, timeout, "not_found", "superseded")


async def report(
    nodes: Nodes, cluster: GrantingCluster, id: str, lease_id: int, values: Mapping[str, Any], timeout: float
) -> Any:
    """Renews one lease, and reports status and metadata."""
    path, body = service_path(id, "heartbeat"), encode({"lease_id": lease_id, **values})
    request = Request("POST", path, body=body, can_repeat=True, cluster=cluster, lane="registrations")
    return await _ask(nodes, request, timeout, "service_id")


async def deregister(
    nodes: Nodes,
    id: str,
    lease_id: int | None,
    signature: str | None,
    timeout: float | None,
    cluster: GrantingCluster | None = None,
) -> None:
    """Deregisters an instance. With a lease, only while that lease is current, so the request can be repeated."""
    params = () if lease_id is None else (("lease_id", str(lease_id)),)
    body = None if signature is None else encode({"deregistration_signature": signature})
    can_repeat = lease_id is not None
    request = Request(
        "DELETE", service_path(id), params, body, can_repeat=can_repeat, cluster=cluster, lane="registrations"
    )
    await _ask(nodes, request, timeout, "deregistered")


async def deregister_all(nodes: Nodes, cluster: GrantingCluster, leases: Sequence[int], timeout: float) -> set[int]:
    """Deregisters the instances with these leases of a cluster. Returns the leases that a node refused to end."""
    body = encode({"leases": list(leases)})
    request = Request("POST", DEREGISTRATIONS, body=body, can_repeat=True, cluster=cluster, lane="registrations")
    answer = await _ask(nodes, request, timeout, "not_found", "superseded")
    return {refused["lease_id"] for refused in answer.get("refused", ())}


async def request(
    nodes: Nodes, method: str, path: str, params: Mapping[str, Any], body: Any, timeout: float | None
) -> Any:
    """Calls any route. A method other than GET and HEAD is repeated only if no node can have carried it out."""
    if not path.startswith("/"):
        raise ValueError(f"the path {path!r} does not begin with a slash")
    method = method.upper()
    content = None if body is None else encode(body)
    # A path may be encoded already.
    wanted = Request(method, quote(path, safe="/%?&=+,;:@!$'()*~"), _flat(params), content, lane="other_routes")
    if wanted.is_read:
        wanted = replace(wanted, can_repeat=True)
    return answers.content(await nodes.send(wanted, timeout))


def check_resume_point(text: object) -> None:
    """Checks a point that the program saved."""
    if not isinstance(text, str) or not re.fullmatch(r"[0-9]+-[0-9]+", text):
        raise ValueError(f"after must be the resume point of a change, such as '0-42', not {text!r}")


def _flat(params: Mapping[str, Any]) -> Params:
    """Writes parameters as a node reads them: a list repeats its name, and None leaves it out."""
    flat: list[tuple[str, str]] = []
    for name, value in params.items():
        items = cast(Iterable[Any], value) if isinstance(value, (list, tuple, set, frozenset)) else [value]
        for item in items:
            if item is not None:
                flat.append((name, str(item).lower() if isinstance(item, bool) else str(item)))
    return tuple(flat)
