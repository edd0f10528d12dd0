"""Turns the answers of nodes into values and errors."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from types import NoneType
from typing import Any, TypeGuard, cast

import httpx2

from .. import errors
from ..errors import RefusedError, RollcallError
from ..settings import is_number
from .request import Request

NOT_FROM_NODE = "not_a_rollcall_answer"
"""The code for an answer that came from a proxy or another program."""

ERRORS: Mapping[int, type[RefusedError]] = {
    401: errors.NotAllowedError,
    403: errors.NotAllowedError,
    404: errors.NotFoundError,
    409: errors.ConflictError,
    410: errors.HistoryGoneError,
    412: errors.ConflictError,
    421: errors.NotFoundError,
    429: errors.LimitError,
}

HEAD_TOO_LARGE = "the request's URL and headers are too long: a node takes 64 KiB, and a proxy may take less"
"""A node refuses these before it has read the request, so its answer has no problem document."""

RETRY_AFTER_MAX = 60.0
"""The SDK waits no longer than this, even if a node asks for more."""


def content(response: httpx2.Response) -> Any:
    """Returns the content of an answer: parsed JSON, a text, or bytes."""
    if not response.content:
        return None
    media_type = response.headers.get("content-type", "").partition(";")[0].strip()
    if media_type.endswith("json"):
        return _json(response)
    return response.text if media_type.startswith("text/") else response.content


def parse(response: httpx2.Response, *members: str) -> Any:
    """Parses an answer that must be an object with these members."""
    answer = _json(response)
    if not isinstance(answer, dict) or any(member not in answer for member in members):
        raise foreign_error(response)
    return cast(Any, answer)


def _json(response: httpx2.Response) -> Any:
    try:
        return json.loads(response.content)
    except (ValueError, RecursionError) as error:
        raise foreign_error(response) from error


def is_foreign(request: Request, response: httpx2.Response) -> bool:
    """Whether a proxy or another program has answered. The body tells, because a proxy may drop a node's headers."""
    if request.method == "HEAD" or (request.members is None and not request.path.startswith("/api/")):
        # The other protocols of a node answer in many forms.
        return False
    if not response.is_success:
        # With these, a proxy says what a node would: the request is too large, or it should be repeated.
        return response.status_code not in (413, 414, 431, 502, 503, 504) and not Refusal.read(response).problem
    media_type: str = response.headers.get("content-type", "")
    if request.members is None:
        return not media_type.startswith("text/event-stream") if request.is_stream else "html" in media_type
    try:
        # A node's header spares parsing the body twice.
        if not ("rollcall-node" in response.headers and response.content.startswith(b"{")):
            parse(response, *request.members)
    except RefusedError:
        return True
    return False


def foreign_error(response: httpx2.Response) -> RefusedError:
    """The error for a success that is not from a node."""
    detail = f"{response.request.url} does not answer like a node of Rollcall"
    return RefusedError(response.status_code, NOT_FROM_NODE, detail)


@dataclass(frozen=True)
class Refusal:
    """An answer that is no success."""

    status: int
    problem: Mapping[str, Any]

    @classmethod
    def read(cls, response: httpx2.Response) -> Refusal:
        """Reads the problem in an answer. Only nodes send one."""
        try:
            problem: Any = json.loads(response.content)
        except ValueError, RecursionError:
            problem = None
        return cls(response.status_code, problem if _is_from_node(problem) else {})

    @property
    def code(self) -> str:
        """The word for programs."""
        return str(self.problem.get("code") or NOT_FROM_NODE)

    @property
    def faults(self) -> dict[str, str]:
        """What is wrong with each field of the request."""
        errors: Sequence[Mapping[str, str]] = self.problem.get("errors") or []
        return {fault["field"]: fault["message"] for fault in errors}

    @property
    def may_succeed_elsewhere(self) -> bool:
        """Whether another node may process the same request."""
        if self.status == 429:
            # Each node has its own limits on watchers and backups.
            quota: Mapping[str, Any] = self.problem.get("quota") or {}
            return self.code in ("too_many_watchers", "too_many_backups") or quota.get("quota") == "watchers"
        return 502 <= self.status <= 504

    @property
    def may_have_been_applied(self) -> bool:
        """Whether a write may have changed something all the same."""
        return self.status >= 500 and self.problem.get("outcome") != "not_applied"

    def error(self) -> RefusedError:
        """The error for the program."""
        if self.status in (414, 431):
            return errors.InvalidRequestError(self.status, "uri_too_long", HEAD_TOO_LARGE)
        kind = ERRORS.get(self.status) or (errors.InvalidRequestError if self.status < 500 else RefusedError)
        if self.code == "nobody_fits":
            kind = errors.NobodyFitsError
        retry_after_ms = self.problem.get("retry_after_ms")
        return kind(
            self.status,
            self.code,
            str(self.problem.get("detail") or self.problem.get("title") or _phrase(self.status)),
            str(self.problem.get("request_id") or ""),
            self.faults,
            None if retry_after_ms is None else retry_after_ms / 1000,
        )


def _is_from_node(problem: object) -> TypeGuard[Mapping[str, Any]]:
    """Whether this is a problem as nodes write it. Proxies answer with JSON of any form."""
    if not isinstance(problem, dict):
        return False
    members: dict[str, Any] = cast(Any, problem)
    return (
        all(isinstance(members.get(name), str) for name in ("code", "detail", "request_id"))
        and isinstance(members.get("errors"), (list, NoneType))
        and all(map(_is_fault, members.get("errors") or ()))
        and isinstance(members.get("quota"), (dict, NoneType))
        and is_number(members.get("retry_after_ms") or 0)
    )


def _is_fault(fault: object) -> bool:
    return isinstance(fault, dict) and "field" in fault and "message" in fault


def is_other_cluster(error: Exception) -> bool:
    """Whether a node refused a lease because another cluster granted it."""
    return isinstance(error, RefusedError) and error.code == "other_cluster"


def is_refusal(error: RollcallError) -> bool:
    """Whether a node refused the request itself (4xx)."""
    return isinstance(error, RefusedError) and error.status < 500 and error.code != NOT_FROM_NODE


def may_have_been_applied(error: RollcallError) -> bool:
    """Whether a node may have carried out the write that failed with this error."""
    if isinstance(error, errors.UnavailableError):
        return error.may_have_been_applied
    return isinstance(error, RefusedError) and error.status >= 500


def refuses_token(error: RefusedError) -> bool:
    """Whether the token was refused, and not a signature or a certificate."""
    return error.status == 401 and (error.code.startswith("token_") or error.code == NOT_FROM_NODE)


def is_transient(error: RollcallError) -> bool:
    """Whether the same request may succeed later."""
    if not isinstance(error, RefusedError):
        return isinstance(error, errors.UnavailableError)
    if refuses_token(error):
        # The client sets this if its file may get another token.
        return error.retry_after is not None
    # A proxy may answer 404 while no node runs behind it.
    return error.status in (408, 429) or error.status >= 500 or (error.status, error.code) == (404, NOT_FROM_NODE)


def retry_after(error: RollcallError) -> float:
    """How long a node asks the client to wait, in seconds."""
    wanted = error.retry_after if isinstance(error, RefusedError) else None
    return min(wanted or 0.0, RETRY_AFTER_MAX)


def _phrase(status: int) -> str:
    try:
        return HTTPStatus(status).phrase
    except ValueError:
        return "unknown status"
