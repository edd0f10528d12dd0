"""The client for programs without an event loop."""

from collections.abc import Callable, Mapping
from typing import Any, Literal, Unpack

from . import arguments
from ._core import calls, notify, waiting
from ._core.base import BaseClient
from ._core.closing import Closing
from ._core.lease import LeaseState
from .arguments import Fields, Filters, Instances
from .directory import Directory
from .identity import Identity
from .registration import Registration
from .service import SearchResult, Service
from .settings import StrPath
from .watch import Watch


class Client(BaseClient, Closing):
    """A client of a Rollcall cluster. Any thread may use it, and a forked child too.

    What you leave out comes from the environment, as for the command line: `ROLLCALL_ENDPOINTS`, `ROLLCALL_TOKEN`,
    `ROLLCALL_TOKEN_FILE`, `ROLLCALL_TENANT`, `ROLLCALL_CA`, `ROLLCALL_CLIENT_CERT`, `ROLLCALL_CLIENT_KEY`,
    `ROLLCALL_SIGN_KEY`. `token` may be a function, which the client calls again after a 401. Another program may
    renew the token in `token_file`. `timeout` is in seconds, and limits a whole call with all its retries.

    >>> with Client(["http://10.0.0.1:7900", "http://10.0.0.2:7900"]) as client:
    ...     [service.name for service in client.find()]
    ['translator']
    """

    def register(
        self,
        name: str,
        url: str,
        *,
        wait: bool = True,
        on_state: Callable[[LeaseState], object] | None = None,
        timeout: float | None = None,
        **fields: Unpack[Fields],
    ) -> Registration:
        """Registers an instance, and keeps it registered until `close`.

        The SDK sends heartbeats, and registers the instance again if the registry loses it. With `wait=False`, the
        program continues at once, also if no node answers. `on_state` is called in a thread for each change of the
        state. An MCP server gives its `tools`, and an A2A agent its `card`, as their libraries have them.

        >>> me = client.register("summarizer", "http://10.0.0.8:8080", capabilities=["summarize"], ttl=15)
        >>> me.state
        'held'
        >>> me.close()
        """
        lease = self._lease(name, url, notify.in_thread(on_state) if on_state else notify.ignore, fields)
        self._core.wait(self._core.leases.register(lease, wait, timeout))
        return Registration(self._core, lease)

    def find(
        self,
        *,
        task: str | None = None,
        limit: int | None = None,
        sort: Literal["id", "rank", "lease"] | None = None,
        timeout: float | None = None,
        consistency: Literal["local", "linearizable"] | None = None,
        **filters: Unpack[Filters],
    ) -> list[Service]:
        """Returns all matching instances, or the first `limit` ones. Without `status`, `offline` ones do not count.

        With `task`, they are the matches of `search`, the best first.

        >>> [service.url for service in client.find(capabilities=["translate"], type="agent")]
        ['http://10.0.0.7:8080']
        """
        query = arguments.query("find", filters, task)
        return self._core.wait(calls.find(self._core.nodes, query, limit, sort, consistency, timeout))

    def search(
        self,
        task: str,
        *,
        limit: int = 10,
        timeout: float | None = None,
        consistency: Literal["local", "linearizable"] | None = None,
        **filters: Unpack[Filters],
    ) -> SearchResult:
        """Returns the instances that fit a task best. Without `status`, only `active` and `degraded` ones count.

        >>> [(service.name, service.matched_skills) for service in client.search("translate a letter")]
        [('translator', ('translate',))]
        """
        query = arguments.query("search", filters, task)
        return self._core.wait(calls.search(self._core.nodes, query, limit, consistency, timeout))

    def get(self, id: str, *, timeout: float | None = None) -> Service:
        """Returns one instance. Raises `NotFoundError` if the id is not registered.

        >>> client.get("translator-1").name
        'translator'
        """
        return self._core.wait(calls.get(self._core.nodes, id, timeout))

    def pick(
        self,
        *,
        task: str | None = None,
        strategy: Literal["rank", "weighted", "round_robin", "least_loaded"] | None = None,
        exclude: Instances | None = None,
        wait: float = 0.0,
        timeout: float | None = None,
        **filters: Unpack[Filters],
    ) -> Service:
        """Lets the cluster choose one matching instance. Waits up to `wait` seconds for one.

        With `task`, it chooses among the instances that fit the task best. It never chooses one of `exclude`.

        Raises `NobodyFitsError` if there is none. Programs that call others often use a `directory`.

        >>> client.pick(capabilities="translate", wait=30).url
        'http://10.0.0.7:8080'
        """
        query = arguments.pick_query(filters, task, exclude)
        return self._core.wait(waiting.pick(self._core.nodes, query, strategy, wait, timeout))

    def directory(
        self,
        result: Service | None = None,
        *,
        task: str | None = None,
        cache_file: StrPath | None = None,
        wait: bool = True,
        renew_sessions: bool = False,
        **filters: Unpack[Filters],
    ) -> Directory:
        """Opens a directory, which keeps the matching instances in memory.

        With a result of a search, it has only that result's replicas. With `task`, it follows the best match through
        new versions and texts, and raises `NobodyFitsError` if that match is weak. With `cache_file`, it also opens
        while no node answers. With `wait=False`, it opens empty at once, and fills when a node and a match are there.
        With `renew_sessions`, its transports replace an MCP session whose instance is gone, without its state.

        >>> with client.directory(capabilities="translate") as translators:
        ...     len(translators.services)
        1
        """
        open_mirror = self._open_mirror(result, task, cache_file, wait, filters)
        return Directory(self._core, self._core.wait(open_mirror()), renew_sessions)

    def watch(self, *, after: str | None = None, **filters: Unpack[Filters]) -> Watch:
        """Returns all changes of the matching instances, beginning with the present ones, or after a saved point.

        >>> with client.watch(capabilities="translate") as changes:
        ...     change = next(changes)
        >>> change.kind, change.service.id
        ('present', 'translator-1')
        """
        return Watch(self._core, self._inbox(after, filters))

    def register_once(
        self, name: str, url: str, *, timeout: float | None = None, **fields: Unpack[Fields]
    ) -> Service:
        """Registers an instance that sends its own heartbeats, or needs none before its lease ends.

        >>> client.register_once("printer", "ipp://10.0.0.9", type="device", ttl=86400).type
        'device'
        """
        document = self._document("register_once", name, url, fields)
        return self._core.wait(self._core.registrar.register_once(document, timeout))

    def register_by_address(
        self,
        *,
        mcp: str | None = None,
        a2a: str | None = None,
        name: str | None = None,
        headers: Mapping[str, str] | None = None,
        timeout: float | None = None,
        **fields: Unpack[Fields],
    ) -> Service:
        """Registers an MCP server or an A2A agent. The nodes read its tools or its card, and keep them current.

        They send `headers`, such as `Authorization`, to that address, and never show their values.

        >>> client.register_by_address(mcp="http://10.0.0.9:8000/mcp", name="office").type
        'tool'
        """
        source = arguments.source(mcp, a2a, name, headers, fields)
        return self._core.wait(calls.register_by_address(self._core.nodes, source, timeout))

    def deregister(self, id: str, *, timeout: float | None = None) -> None:
        """Deregisters any instance, also one of another client.

        >>> client.deregister(client.register_once("printer", "ipp://10.0.0.9").id)
        """
        self._core.wait(self._core.registrar.deregister(id, timeout))

    def whoami(self, *, timeout: float | None = None) -> Identity:
        """Returns who this client is, by which rule, and what it may do.

        >>> "register" in client.whoami().verbs
        True
        """
        return self._core.wait(calls.whoami(self._core.nodes, timeout))

    def request(
        self,
        method: str,
        path: str,
        *,
        params: Mapping[str, Any] | None = None,
        json: Any = None,
        timeout: float | None = None,
    ) -> Any:
        """Calls any other route of the HTTP API, with the same failover and errors. Returns the answer's content.

        >>> client.request("GET", "/api/services", params={"limit": 1})["total_count"]
        1
        """
        return self._core.wait(calls.request(self._core.nodes, method, path, params or {}, json, timeout))

    def close(self) -> None:
        """Deregisters the instances of this client, and ends its watches and directories.

        >>> client.close()
        """
        self._core.close()
