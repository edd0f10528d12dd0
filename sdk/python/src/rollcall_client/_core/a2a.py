"""What a caller knows of A2A 1.0 and 0.3: its cards and conversations. See rule 21."""

import ipaddress
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any
from urllib.parse import unquote, unquote_plus

from ..service import Service
from .json_texts import TEXT_BYTES_MAX, JsonTexts
from .outline import outline
from .recent import Recent
from .urls import Url, base_url
from .wire import Outgoing, as_object, json_object

CARDS = ("/.well-known/agent-card.json", "/.well-known/agent.json")

# A client of 0.3 sends no `A2A-Version`, so methods and paths must tell.
TASK_METHOD = re.compile(r"tasks/.+|(Get|List|Cancel|SubscribeTo)Tasks?")
MESSAGE_METHOD = re.compile(r"message/(send|stream)|Send(Streaming)?Message")
CARD_METHODS = ("GetExtendedAgentCard", "agent/getAuthenticatedExtendedCard")
MESSAGE_PATH = re.compile(r"/message:(send|stream)$")
TASK_PATH = re.compile(r".*/tasks/([^/]+?)(:cancel|:subscribe|/pushNotificationConfigs(/[^/]*)?)?$")
CARD_PATHS = (*CARDS, "/extendedAgentCard", "/v1/card")

TASK = "task "
CONTEXT = "context "
KINDS = {"taskId": TASK, "task_id": TASK, "contextId": CONTEXT, "context_id": CONTEXT}
"""The JSON of protobuf allows both spellings."""

ENVELOPES = {
    "result",
    "task",
    "message",
    "statusUpdate",
    "status_update",
    "artifactUpdate",
    "artifact_update",
}
"""Only ids in these members count. Those in parts and metadata are the agent's own data. A list of tasks may come
from a store that all replicas share."""

INTERFACES = (("supportedInterfaces", "url"), ("additionalInterfaces", "url"), ("url",))
INTERFACES_MAX = 100


class A2aMemory:
    """What the requests of one directory have shown."""

    def __init__(self) -> None:
        self.holders: Recent[dict[str, str]] = Recent()
        """For each task and context, the id of its instance by the agent's name, with the latest last. A program may
        pass one agent's context on to another."""
        self.interfaces: Recent[Service] = Recent()
        """The outline of the instance whose card has named a URL, by the prefix of that URL."""


class A2aRequest:
    """One request, which may be none of A2A. Then it has no ids, and learns nothing."""

    def __init__(self, memory: A2aMemory, request: Outgoing) -> None:
        self._memory = memory
        self._request = request
        self._texts = JsonTexts()
        path = request.url.path
        method = "" if "Mcp-Protocol-Version" in request.headers else str(request.json_rpc.get("method", ""))
        self.looks_for_card = request.method == "GET" and path in CARDS
        self._reads_card = method in CARD_METHODS or (request.method == "GET" and path.endswith(CARD_PATHS))
        self._is_message = bool(MESSAGE_METHOD.fullmatch(method) or MESSAGE_PATH.search(path))
        self._is_a2a = bool(self._is_message or "A2A-Version" in request.headers or TASK_METHOD.fullmatch(method))
        self._task_in_path = TASK_PATH.match(path)
        self._ids = list(self._named_ids())
        self._contexts = [id for id in self._ids if id.startswith(CONTEXT) and self.is_for_any_replica]
        self._card_urls: list[Url] = []

    @property
    def reads_body(self) -> bool:
        """Whether the response can teach something."""
        return self._is_a2a or self._reads_card

    @property
    def is_for_any_replica(self) -> bool:
        """Whether to spread it even at an instance's own URL, which the client may have from a card at a node.

        An unknown task may be one that another process has begun at that very instance.
        """
        return self._is_message and not any(id.startswith(TASK) for id in self._ids)

    @property
    def names_conversation(self) -> bool:
        """Whether it has the id of a task or a context."""
        return self._is_a2a and bool(self._ids)

    def card_owner(self, url: Url) -> Service | None:
        """The instance in whose card this URL is an interface, if the request is one for an interface."""
        if url.path.endswith(CARDS) or not (self.reads_body or self._task_in_path):
            return None
        return next(filter(None, map(self._memory.interfaces.get, url.prefixes())), None)

    def holders(self, agent: str | None) -> list[str]:
        """The ids of the instances that have the request's task and its context, in this order."""
        return [holder for id in self._ids if (holder := self._holder(id, agent))]

    def chosen(self, service: Service, is_present: Callable[[str], object]) -> None:
        """Gives a context without an instance to this one at once, so that concurrent messages stay together."""
        for id in self._contexts:
            if not is_present(self._holder(id, service.name) or ""):
                self._note(id, service)

    def reached(self, service: Service) -> None:
        """The message's context is at this instance from now on. Only an answer shows which instance has a task."""
        for id in self._contexts:
            self._note(id, service)

    def received(self, chunk: bytes, service: Service) -> None:
        """Notes the ids or the interfaces in a piece of the response."""
        for names, text in self._texts.feed(chunk):
            if self._reads_card:
                is_interface = (names[1:] if names[0] == "result" else names) in INTERFACES
                if is_interface and len(self._card_urls) < INTERFACES_MAX and (url := Url.parse(text)):
                    self._card_urls.append(url)
            elif ENVELOPES.issuperset(names[:-1]) and not (self._request.json_rpc and names == ("id",)):
                kind = TASK if names[-1] == "id" else KINDS.get(names[-1])
                if kind is not None:
                    self._note(kind + text, service)
        if self._texts.is_done and self._card_urls:
            self._note_interfaces(service)

    def _holder(self, id: str, agent: str | None) -> str | None:
        holders = self._memory.holders.get(id) or {}
        return holders.get(agent) if agent else next(reversed(holders.values()), None)

    def _note(self, id: str, service: Service) -> None:
        others = {
            name: holder for name, holder in (self._memory.holders.get(id) or {}).items() if name != service.name
        }
        self._memory.holders.put(id, {**others, service.name: service.id})

    def _note_interfaces(self, service: Service) -> None:
        urls, self._card_urls = self._card_urls, []
        base = base_url(service.url)
        if base is None:
            return
        for url in urls:
            # If the card has the instance's port too, this one belongs to a second server.
            ports = {_port(other) for other in urls if _host_name(other) == _host_name(url)}
            is_beside = _port(url) != _port(base) and _port(base) in ports
            if url.host == base.host or (_is_local(url) and not is_beside):
                self._memory.interfaces.put(url.prefix, outline(service))

    def _named_ids(self) -> Iterator[str]:
        if self._task_in_path:
            yield TASK + unquote(self._task_in_path[1])
        if not self._is_a2a:
            return
        request = self._request
        params: Mapping[str, Any]
        if request.json_rpc:
            params = as_object(request.json_rpc.get("params"))
        elif request.body:
            params = json_object(request.body)
        else:
            params = {
                name: unquote_plus(text) for name, _, text in (pair.partition("=") for pair in request.url.query)
            }
        # The HTTP+JSON of 0.3 also calls the message `request`.
        members = as_object(params.get("message") or params.get("request")) or params
        named = [(kind, members.get(name)) for name, kind in KINDS.items()]
        if request.json_rpc and not (members.get("taskId") or members.get("task_id")):
            named.insert(0, (TASK, params.get("id")))
        yield from (kind + id for kind, id in named if isinstance(id, str) and 0 < len(id) < TEXT_BYTES_MAX)


def _host_name(url: Url) -> str:
    return re.sub(r":\d+$", "", url.host)


def _port(url: Url) -> str:
    return url.host.removeprefix(_host_name(url))


def _is_local(url: Url) -> bool:
    """Whether the host means the agent's own machine, and would mean the caller's if the caller used it."""
    host = _host_name(url).strip("[]")
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")
    return address.is_loopback or address.is_unspecified
