"""Answers requests as a node does, for clients in the same process."""

import asyncio
import json
import random
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from typing import Any
from urllib.parse import parse_qsl, unquote

import httpx2

from .._core.replicas import is_replica
from .._core.selection import least_loaded, selectable
from ..service import Service
from .described import with_description
from .instance import Instance
from .matching import Matches, matcher, number
from .problem import ProblemError, check
from .registry import Registry
from .search import METHOD, search

WATCH = frozenset({"consistency", "min_revision", "epoch", "max_staleness_ms"})
PAGE = WATCH | {"limit", "cursor", "sort", "task"}
PICK = WATCH | {"strategy", "task", "exclude"}

BOOKMARK_EVERY = 8.0
EXCLUDED_MAX = 256
DAY_MS = 86_400_000

Params = Sequence[tuple[str, str]]
Answer = tuple[int, dict[str, Any]]


class Node(httpx2.AsyncBaseTransport):
    """The connections of one client."""

    def __init__(self, registry: Registry, is_down: Callable[[], bool]) -> None:
        self._registry = registry
        self._is_down = is_down

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        """Answers one request."""
        if self._is_down():
            raise httpx2.ConnectError("the FakeCluster is down", request=request)
        tenant = request.headers.get("x-tenant-id", "default")
        params = parse_qsl(request.url.query.decode(), keep_blank_values=True)
        path = request.url.raw_path.decode().partition("?")[0]
        try:
            if (request.method, path) == ("GET", "/api/services/watch"):
                return self._watch(tenant, params, request.headers.get("last-event-id"))
            body = json.loads(await request.aread() or b"{}")
            status, content = self._answer(request.method, path, tenant, params, body)
        except ProblemError as problem:
            status, content = problem.status, problem.body()
        revision = str(content.get("revision", self._registry.revision))
        headers = {"Rollcall-Revision": revision, "Rollcall-Epoch": "0"}
        return httpx2.Response(status, headers=headers, json=content)

    def _answer(self, method: str, path: str, tenant: str, params: Params, body: dict[str, Any]) -> Answer:
        match method, *path.strip("/").split("/"):
            case "POST", "api", "services", "register":
                return self._register(tenant, body)
            case "POST", "api", "sources" if "registration" in body:
                return self._register(tenant, with_description(body))
            case "POST", "api", "sources":
                # Nothing leaves the process, so the instance has no skills. It lasts as if it always answered.
                body.pop("headers", None)
                kind, url = ("tool", body.pop("mcp")) if "mcp" in body else ("agent", body.pop("a2a", None))
                return self._register(
                    tenant, {"id": url, "name": kind, "type": kind, "url": url, **body, "ttl_ms": DAY_MS}
                )
            case "GET", "api", "services":
                return 200, self._find(tenant, params)
            case "GET", "api", "services", "pick":
                return 200, self._pick(tenant, params)
            case "GET", "api", "services", id:
                return 200, self._registry.get(tenant, unquote(id)).shown()
            case "DELETE", "api", "services", id:
                lease_id = dict(params).get("lease_id")
                revision = self._registry.deregister(tenant, unquote(id), int(lease_id) if lease_id else None)
                return 200, {"service_id": unquote(id), "deregistered": True, "revision": revision}
            case "POST", "api", "services", id, "heartbeat":
                renewed = self._registry.heartbeat(tenant, unquote(id), body.get("lease_id"), body)
                return 200, {"service_id": renewed.id, "heartbeat_updated": True, "lease": _lease(renewed)}
            case "POST", "api", "heartbeats":
                return 200, self._registry.renew(tenant, body["leases"], body.get("reports", ()))
            case "POST", "api", "deregistrations":
                return 200, self._registry.deregister_all(tenant, body["leases"])
            case "GET", "api", "whoami":
                # As a node without authentication.
                caller = {"auth": False, "principal": None, "role": "admin", "tenant": "*", "expires_in_ms": None}
                verbs = ["read", "watch", "register", "heartbeat", "deregister", "define", "operate", "administer"]
                return 200, {**caller, "verbs": verbs, "more_verbs": ["backup"], "services": []}
            case _:
                raise ProblemError(404, "no_such_route", f"FakeCluster has no route {method} {path}")

    def _register(self, tenant: str, document: dict[str, Any]) -> Answer:
        new, is_new = self._registry.register(tenant, document)
        answer = {"success": True, "registration_id": new.id, "service": new.shown(), "lease": _lease(new)}
        return 201 if is_new else 200, {**answer, "revision": new.revision}

    def _matching(self, tenant: str, matches: Matches) -> list[Instance]:
        return [found for found in self._registry.instances() if found.tenant == tenant and matches(found)]

    def _find(self, tenant: str, params: Params) -> dict[str, Any]:
        limit, given = number(params, "limit", 50, 1000), dict(params)
        found = self._matching(tenant, matcher(params, PAGE))
        if given.get("sort") == "lease":
            found.sort(key=lambda instance: instance.lease_id)
        elif given.get("sort") == "rank":
            found.sort(key=lambda instance: instance.status != "active")
        start = int(given.get("cursor", 0))
        shown, method = _searched(found, given)
        page = {"services": shown[start : start + limit]}
        more = {"next_cursor": str(start + limit)} if start + limit < len(shown) else {}
        return {**page, "total_count": len(shown), "revision": self._registry.revision, **more, **method}

    def _pick(self, tenant: str, params: Params) -> dict[str, Any]:
        shown, method = _searched(self._matching(tenant, matcher(params, PICK)), dict(params))
        left = _without([Service.from_raw(match) for match in shown], params)
        found = [service for service in left if service.score == left[0].score]
        candidates = selectable(found, any_status="status" in dict(params))
        if not candidates:
            raise ProblemError(404, "nobody_fits", "no instance can be picked")
        if dict(params).get("strategy") == "least_loaded":
            candidates = least_loaded(candidates)
        weights = [candidate.weight for candidate in candidates]
        picked = random.choices(candidates, weights if any(weights) else None)[0]
        return {"service": picked.raw, "candidates": len(candidates), "revision": self._registry.revision, **method}

    def _watch(self, tenant: str, params: Params, last_event_id: str | None) -> httpx2.Response:
        matches = matcher(params, WATCH)

        def in_tenant(instance: Instance | None) -> bool:
            return instance is not None and instance.tenant == tenant and matches(instance)

        after = None
        if last_event_id is not None:
            epoch, _, revision = last_event_id.partition("-")
            after = int(revision)
            if epoch != "0" or not self._registry.history_begins_after <= after <= self._registry.revision:
                raise ProblemError(410, "revision_compacted", f"the changes after {last_event_id} are gone")
        headers = {"Content-Type": "text/event-stream"}
        return httpx2.Response(200, headers=headers, stream=_Events(self._stream(in_tenant, after)))

    async def _stream(self, matches: Matches, after: int | None) -> AsyncIterator[bytes]:
        registry, changed, loop = self._registry, asyncio.Event(), asyncio.get_running_loop()

        def wake() -> None:
            with suppress(RuntimeError):  # the client has ended
                loop.call_soon_threadsafe(changed.set)

        registry.listeners.add(wake)
        try:
            if after is None:
                with registry.lock:
                    present, after = [found for found in registry.instances() if matches(found)], registry.revision
                for instance in present:
                    yield _event("snapshot", None, {"service": instance.shown(), "revision": after})
                yield _event("synced", after, {"revision": after})
            while not self._is_down():
                registry.instances()  # expires leases
                with registry.lock:
                    news, reached = [event for event in registry.history if event.revision > after], registry.revision
                    if after < registry.history_begins_after:
                        return
                for event in news:
                    if seen := event.as_seen_by(matches):
                        change = {"update_type": seen[0], "service": seen[1].shown(), "revision": event.revision}
                        yield _event("change", event.revision, change)
                after = reached
                yield _event("bookmark", after, {"revision": after})
                with suppress(TimeoutError):
                    async with asyncio.timeout(min(registry.next_expiry(), BOOKMARK_EVERY)):
                        await changed.wait()
                changed.clear()
        finally:
            registry.listeners.discard(wake)


class _Events(httpx2.AsyncByteStream):
    def __init__(self, events: AsyncIterator[bytes]) -> None:
        self._events = events

    def __aiter__(self) -> AsyncIterator[bytes]:
        return self._events


def _event(kind: str, revision: int | None, data: dict[str, Any]) -> bytes:
    id = "" if revision is None else f"id: 0-{revision}\n"
    return f"event: {kind}\n{id}data: {json.dumps(data)}\n\n".encode()


def _searched(found: list[Instance], given: dict[str, str]) -> tuple[list[dict[str, Any]], dict[str, Any]]:
    """Applies the task, if there is one. Returns the instances, and the members that the answer gains."""
    if "task" not in given:
        return [instance.shown() for instance in found], {}
    available = (each.shown() for each in found if "status" in given or each.status in ("active", "degraded"))
    return search(given["task"], available), {"search": METHOD}


def _without(found: list[Service], params: Params) -> list[Service]:
    """Applies `exclude`. For a task, only a replica or a better fit takes the place of an instance."""
    ids = [text for name, text in params if name == "exclude"]
    check({"exclude": f"must have at most {EXCLUDED_MAX} ids"} if len(ids) > EXCLUDED_MAX else {})
    left = [service for service in found if service.id not in ids]
    best = next((service for service in found if service.id in ids), None)
    if best is None or best.score is None:
        return left
    return [service for service in left if is_replica(service, best) or (service.score or 0) > best.score]


def _lease(instance: Instance) -> dict[str, Any]:
    ttl_ms = round(instance.ttl * 1000)
    return {"id": instance.lease_id, "ttl_ms": ttl_ms, "heartbeat_interval_ms": ttl_ms // 3}
