"""The fixture of the manual's page about integration tests works as it stands, also in two runs at once."""

import os
import re
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.manual import ROOT
from support.program import run_command

SECOND_TEST = """

def test_registry_begins_empty(registry):
    with Client() as client:
        assert client.find() == []
        client.register_once("left-behind", "http://127.0.0.1:8080")


test_registry_begins_empty_again = test_registry_begins_empty
"""


def test_two_runs_at_once_pass_and_leave_no_node(tmp_path: Path) -> None:
    if "ROLLCALL_BIN" not in os.environ:
        pytest.skip("ROLLCALL_BIN does not name the program `rollcall`")
    page = (ROOT / "docs/guides/integration-tests.md").read_text()
    fixtures, test = re.findall(r"```python\n(.*?)```", page, flags=re.DOTALL)
    (tmp_path / "conftest.py").write_text(fixtures)
    (tmp_path / "test_orders.py").write_text(test + SECOND_TEST)
    (tmp_path / "rollcall").symlink_to(Path(os.environ["ROLLCALL_BIN"]).resolve())
    # A developer's own settings must reach neither the node nor the clients.
    variables = {
        "PATH": f"{tmp_path}:{os.environ['PATH']}",
        "ROLLCALL_LOG_LEVEL": "off",
        "ROLLCALL_CA": "missing.pem",
    }

    with ExitStack() as block:
        commands = [
            [sys.executable, "-m", "pytest", f"--basetemp={tmp_path / name}", str(tmp_path / "test_orders.py")]
            for name in "ab"
        ]
        runs = [block.enter_context(run_command(command, [], variables)) for command in commands]
        for run in runs:
            status, output = run.finish()
            assert (status, "3 passed" in output) == (0, True), output
            with pytest.raises(ProcessLookupError):
                os.killpg(run.process.pid, 0)
