"""What a request carries, and which errors it raises. The scenarios in `tests/contract` test how it finds a node."""

import pickle
import signal
import threading
from collections.abc import Callable

import pytest
from support.stub import Reaction, Received, Start, Stub, closed_endpoint, problem

from rollcall_client import (
    Client,
    ConflictError,
    DeadlineError,
    HistoryGoneError,
    InvalidRequestError,
    LimitError,
    NobodyFitsError,
    NotAllowedError,
    NotFoundError,
    RefusedError,
    RollcallError,
    UnavailableError,
)

EMPTY = (200, {"services": [], "deregistered": True, "total_count": 0, "revision": 7})


def found(_request: Received, _before: int) -> Reaction:
    return EMPTY


def hang(_request: Received, _before: int) -> Reaction:
    return "hang"


def answering(status: int, code: str, **more: object) -> Callable[[Received, int], Reaction]:
    return lambda _request, _before: (status, problem(status, code, **more))


def test_timeout_error_states_the_whole_timeout_if_every_node_hangs(stub: Start) -> None:
    with Client([stub(hang).endpoint, stub(hang).endpoint]) as client, pytest.raises(DeadlineError, match=r"0\.3 s"):
        client.find(timeout=0.3)


def test_refusal_takes_precedence_over_missing_responses_at_the_timeout(stub: Start) -> None:
    busy, hung = stub(answering(503, "no_leader")), stub(hang)
    with Client([busy.endpoint, hung.endpoint], timeout=4) as client, pytest.raises(UnavailableError) as error:
        client.find()
    assert "the detail (503 no_leader)" in str(error.value)
    assert not isinstance(error.value, DeadlineError)


def test_client_fails_at_once_if_no_endpoint_has_a_listener() -> None:
    endpoints = [closed_endpoint(), closed_endpoint()]
    with Client(endpoints, timeout=3600) as client, pytest.raises(UnavailableError) as error:
        client.deregister("web-1")
    assert not error.value.may_have_been_applied
    assert str(error.value).startswith(f"no node answers at {endpoints[0]}: ")
    assert endpoints[1] in str(error.value)


def test_refusal_is_final_and_keeps_its_details(stub: Start) -> None:
    faults = [{"field": "ttl_ms", "message": "must be 1000 to 86400000"}]
    node, other = stub(answering(400, "invalid_request", errors=faults)), stub(found)
    with Client([node.endpoint, other.endpoint]) as client, pytest.raises(InvalidRequestError) as error:
        client.register("web", "http://a")
    assert str(error.value) == "ttl_ms: must be 1000 to 86400000 (400 invalid_request)"
    assert (error.value.faults, error.value.request_id) == ({"ttl_ms": "must be 1000 to 86400000"}, "r-1")
    assert other.seen == []


def test_request_carries_token_tenant_and_timeout(stub: Start) -> None:
    node = stub(answering(404, "not_found"))
    settings = {"token": "secret", "tenant": "acme", "timeout": 2.0}
    with Client(node.endpoint, **settings) as client, pytest.raises(NotFoundError):  # type: ignore[arg-type]
        client.get("web-1")
    headers = node.seen[0].headers
    assert (headers["authorization"], headers["x-tenant-id"]) == ("Bearer secret", "acme")
    assert 1000 <= int(headers["x-request-timeout-ms"]) < 2000


def test_response_that_is_not_from_a_node_is_reported_by_its_status(stub: Start) -> None:
    for status in (418, 200):
        with Client(Stub.answering(status, "a teapot").endpoint) as client, pytest.raises(RefusedError) as error:
            client.find()
        assert (error.value.status, error.value.code) == (status, "not_a_rollcall_answer")


@pytest.mark.parametrize(
    ("status", "code", "kind"),
    [
        (400, "invalid_request", InvalidRequestError),
        (401, "token_missing", NotAllowedError),
        (403, "forbidden", NotAllowedError),
        (404, "nobody_fits", NobodyFitsError),
        (409, "lease_superseded", ConflictError),
        (410, "revision_compacted", HistoryGoneError),
        (412, "precondition_failed", ConflictError),
        (421, "other_cluster", NotFoundError),
        (429, "quota_exceeded", LimitError),
        (500, "internal", RefusedError),
    ],
)
def test_each_refusal_has_its_error(stub: Start, status: int, code: str, kind: type[RefusedError]) -> None:
    node = stub(answering(status, code, retry_after_ms=1500))
    with Client(node.endpoint) as client, pytest.raises(RefusedError) as error:
        client.request("GET", "/x")
    assert type(error.value) is kind
    assert (error.value.status, error.value.code, error.value.retry_after) == (status, code, 1.5)


def test_limit_of_one_node_does_not_count_for_others(stub: Start) -> None:
    full, node = stub(answering(429, "too_many_watchers")), stub(found)
    with Client([full.endpoint, node.endpoint]) as client:
        assert client.find() == []
    with Client(full.endpoint, timeout=2) as client, pytest.raises(LimitError):
        client.find()


@pytest.mark.parametrize("members", [{"errors": ["late"]}, {"quota": 7}, {"retry_after_ms": "soon"}, {"code": 7}])
def test_answer_of_a_proxy_may_have_any_form(stub: Start, members: dict[str, object]) -> None:
    node = stub(lambda _request, _before: (400, {"code": "bad_gateway", **members}))
    with Client(node.endpoint) as client, pytest.raises(InvalidRequestError) as error:
        client.find()
    assert error.value.code == "not_a_rollcall_answer"


def test_errors_survive_pickle() -> None:
    refused = InvalidRequestError(400, "invalid_request", "the detail", "r-1", {"a": "b"}, 1.5)
    for error in (refused, UnavailableError("no", True), DeadlineError("late", True), NobodyFitsError(404, "x", "y")):
        copy = pickle.loads(pickle.dumps(error))
        assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))
        assert isinstance(copy, RollcallError)


def test_token_function_is_called_at_the_first_request_and_after_a_refusal(stub: Start) -> None:
    tokens, threads = iter(["old", "new"]), []

    def token() -> str:
        threads.append(threading.current_thread().name)
        return next(tokens)

    def react(request: Received, _before: int) -> Reaction:
        is_new = request.headers["authorization"] == "Bearer new"
        return EMPTY if is_new else (401, problem(401, "token_expired"))

    node = stub(react)
    with Client(node.endpoint, token=token) as client:
        assert client.find() == client.find() == []
    assert [request.headers["authorization"] for request in node.seen] == ["Bearer old", "Bearer new", "Bearer new"]
    assert len(threads) == 2
    assert "MainThread" not in threads


def test_failure_of_the_token_function_is_reported(stub: Start) -> None:
    def token() -> str:
        raise OSError("the vault is sealed")

    with Client(stub(found).endpoint, token=token) as client, pytest.raises(UnavailableError, match="sealed"):
        client.find()
    # The function reads a file that another program is just writing.
    with Client(stub(found).endpoint, token=lambda: "") as client, pytest.raises(UnavailableError, match="is empty"):
        client.find()


def test_reads_ask_for_own_writes_until_a_restore_has_dropped_them(stub: Start) -> None:
    is_restored = False

    def react(request: Received, _before: int) -> Reaction:
        if request.line.startswith("DELETE"):
            return 200, {"deregistered": True, "revision": 41, "epoch": 0}
        if is_restored and "min_revision" in request.line:
            return 410, problem(410, "revision_compacted")
        return EMPTY

    node = stub(react)
    with Client(node.endpoint, timeout=60) as client:
        client.find()
        client.deregister("web-1")
        client.find()
        is_restored = True
        client.find()
        client.find()
    queries = [line.partition("&")[2] for line in node.lines if line.startswith("GET")]
    own_write = "min_revision=41&epoch=0"
    assert queries == ["", own_write, own_write, "", ""]


def test_keyboard_interrupt_ends_a_call(stub: Start) -> None:
    node = stub(hang)
    with Client(node.endpoint, timeout=3600) as client:

        def interrupt() -> None:
            node.wait_for("GET")
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)

        threading.Thread(target=interrupt).start()
        with pytest.raises(KeyboardInterrupt):
            client.find()
