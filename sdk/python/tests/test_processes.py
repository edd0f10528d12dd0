"""What happens to whole programs: signals, forks, interruptions.

The fixture `endpoints` provides real nodes if `ROLLCALL_BIN` names the program, else a `FakeCluster` behind sockets.
"""

import signal
from collections.abc import Iterator

import pytest
from support.program import run
from support.until import until

from rollcall_client import Client


@pytest.fixture
def client(endpoints: list[str]) -> Iterator[Client]:
    with Client(endpoints) as found:
        yield found


def test_ctrl_c_deregisters_the_instance(endpoints: list[str], client: Client) -> None:
    with run("plain.py", endpoints, "wait", "30") as program:
        program.wait_for("ready")
        assert len(client.find(name="plain", consistency="linearizable")) == 1
        program.signal(signal.SIGINT)
        status, output = program.finish()
    assert "KeyboardInterrupt" in output
    assert "closed" in output
    assert status != 0
    assert client.find(name="plain", consistency="linearizable") == []


def test_sigterm_deregisters_the_instance_if_the_program_wants(endpoints: list[str], client: Client) -> None:
    with run("plain.py", endpoints, "sigterm", "30") as program:
        program.wait_for("ready")
        program.signal(signal.SIGTERM)
        status, output = program.finish()
    # A thread prints "held", which may come late.
    assert (status, output.replace("held", "").split()) == (143, ["closed"])
    assert client.find(name="plain", consistency="linearizable") == []


def test_signal_at_the_beginning_of_a_call_causes_no_warning(endpoints: list[str], client: Client) -> None:
    with run("plain.py", endpoints, "interrupted") as program:
        assert program.finish() == (143, "")
    assert client.find(name="plain", consistency="linearizable") == []


@pytest.mark.parametrize("mode", ["everywhere", "first"])
def test_client_works_wherever_an_interrupt_ends_a_call(endpoints: list[str], client: Client, mode: str) -> None:
    with run("signalled.py", endpoints, mode) as program:
        status, output = program.finish()
    assert status == 0, output
    assert int(output.split()[-2]) > 20, output
    assert client.find(name="signalled", consistency="linearizable") == []


def test_signal_that_wakes_no_wait_is_handled(endpoints: list[str], client: Client) -> None:
    with run("signalled.py", endpoints, "elsewhere") as program:
        assert program.finish() == (0, "interrupted\n")
    assert client.find(name="signalled", consistency="linearizable") == []


def test_interpreter_deregisters_forgotten_instances(endpoints: list[str], client: Client) -> None:
    with run("plain.py", endpoints, "leaked") as program:
        program.wait_for("ready")
        status, output = program.finish()
    # Threads print "held", and their lines can mix.
    assert (status, output.replace("held", "").split()) == (0, ["closed"])
    assert client.find(name="plain", consistency="linearizable") == []


def test_host_names_are_found_at_the_end_of_the_interpreter(endpoints: list[str], client: Client) -> None:
    by_name = [endpoint.replace("127.0.0.1", "localhost") for endpoint in endpoints]
    with run("plain.py", by_name, "hostname") as program:
        assert program.finish() == (0, "")
    assert client.find(name="plain", consistency="linearizable") == []


def test_program_ends_although_no_name_server_answers() -> None:
    with run("plain.py", ["http://registry.example:7900"], "no-name-server") as program:
        status, output = program.finish()
    assert status == 0
    assert "is not deregistered, and its lease will expire" in output


def test_stopped_program_registers_again(endpoints: list[str], client: Client) -> None:
    with run("plain.py", endpoints, "wait", "1") as program:
        program.wait_for("ready")
        program.signal(signal.SIGSTOP)
        until("the lease expires", lambda: client.find(name="plain", consistency="linearizable") == [])
        program.signal(signal.SIGCONT)
        program.wait_for("lapsed")
        program.wait_for("held")
        assert len(client.find(name="plain", consistency="linearizable")) == 1


def test_forked_child_continues_without_the_registrations(endpoints: list[str]) -> None:
    with run("forked.py", endpoints) as program:
        status, output = program.finish()
    assert output.splitlines() == [
        "parent sees parent",
        "child: closed closed parent parent",
        "child's watch: child",
        "child's directory: ['child', 'parent']",
        "parent's watch: ['registered', 'deregistered']",
        "parent: held",
    ]
    assert status == 0


def test_web_server_deregisters_each_worker_at_sigterm(endpoints: list[str], client: Client) -> None:
    pytest.importorskip("uvicorn")
    with run("web.py", endpoints) as program:
        for _ in range(2):
            program.wait_for("ready")
        assert len(client.find(name="web", consistency="linearizable")) == 2
        program.signal(signal.SIGTERM)
        _, output = program.finish()
    assert output.count("stopped closed") == 2, output
    assert client.find(name="web", consistency="linearizable") == []
