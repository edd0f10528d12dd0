"""The examples of the manual, for tests that run them."""

import re
import textwrap
from pathlib import Path

ROOT = Path(__file__).parents[4]


def example(page: str, text: str, changes: dict[str, str]) -> str:
    """Returns the first example with this text. The changes replace what differs in a test, such as addresses."""
    blocks = re.findall(r"```\w+\n(.*?) *```", (ROOT / page).read_text(), flags=re.DOTALL)
    code = textwrap.dedent(next(block for block in blocks if text in block))
    for old in changes:
        assert old in code, f"the example on {page} has no {old!r}"
    return re.sub("|".join(map(re.escape, changes)), lambda found: changes[found[0]], code)


def recipe(page: str, name: str, port: int) -> str:
    """Returns the program after the line `<!-- tested: NAME -->`, for a free port on loopback."""
    found = re.search(rf"<!-- tested: {name} -->\n```python\n(.*?)```", (ROOT / page).read_text(), flags=re.DOTALL)
    assert found, f"{page} has no recipe {name}"
    return found[1].replace("8080", str(port)).replace("0.0.0.0", "127.0.0.1")
