"""Reads what the manual tells users: blocks of settings, the table of clients, and the shipped proxy files.

**A block** is the fenced text after a line `<!-- tested: NAME -->`, in any Markdown file below the manual's folder,
or in the pages of the SDKs beside it. It has the settings for a secure cluster. `Site.fill` replaces its addresses,
token and paths.

**Without TLS and tokens,** the page's rule applies to each block: leave out the lines whose comment begins with
`secure` (`# secure` or `// secure`), leave out `any:TOKEN@`, and write `http://` for `https://`.

**The table** follows a line `<!-- tested: clients -->`. There may be several. Each client has a row:

    | client | libraries | `--stop-pause` | a killed replica gets calls for |
    |---|---|--:|--:|
    | [`go-consul`](#anchor) | `github.com/hashicorp/consul/api` 1.34.5 | default | 12 s |
    | `other` | `first` 1.0, `second` 2.0 | 20s | 45 s |

The libraries must be those of `Client.versions`. The pause is what `rollcall run` needs for this client's callers.
"""

import re
from dataclasses import dataclass
from pathlib import Path

from .processes import FailedError

_BLOCK = re.compile(r"^<!-- tested: (\S+) -->\n+```\w*\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_TABLE = re.compile(r"^<!-- tested: clients -->\n+((?:\|.*\n)+)", re.MULTILINE)
_SECURE_LINE = re.compile(r"^.*(#|//) secure\b.*\n", re.MULTILINE)


@dataclass(frozen=True)
class Row:
    """What the table says about one client."""

    libraries: str
    stop_pause: str | None
    killed_replica_s: float


class Manual:
    """The pages below one folder. Beside it are the SDKs' pages in `sdk`, and the proxy files in `cluster/proxy`."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        sdks = directory.parent / "sdk"
        pages = [*directory.rglob("*.md"), *sdks.glob("*/README.md"), *sdks.glob("*/docs/*.md")]
        self._text = "\n".join(page.read_text() for page in sorted(pages))

    def block(self, name: str, *, is_secure: bool) -> str:
        """Returns a block with its placeholders."""
        blocks: list[str] = [text for found, text in _BLOCK.findall(self._text) if found == name]
        if len(blocks) != 1:
            raise FailedError(f"{self.directory} has {len(blocks)} blocks after <!-- tested: {name} -->")
        if is_secure:
            return blocks[0]
        return _SECURE_LINE.sub("", blocks[0]).replace("any:TOKEN@", "").replace("https://", "http://")

    def row(self, client: str) -> Row:
        """Returns the client's row of the table."""
        for line in "".join(_TABLE.findall(self._text)).splitlines():
            cells = [cell.strip() for cell in line.strip("|").split("|")]
            if f"`{client}`" in cells[0]:
                libraries, stop_pause, killed_replica = (cell.replace("`", "") for cell in cells[1:])
                killed_replica_s = float(killed_replica.removesuffix(" s"))
                return Row(libraries, None if stop_pause == "default" else stop_pause, killed_replica_s)
        raise FailedError(f"{self.directory} has no row for `{client}` after <!-- tested: clients -->")

    def says(self, statement: str) -> bool:
        """Whether a page has these words, with any line breaks."""
        return " ".join(statement.split()) in " ".join(self._text.split())

    def proxy_file(self, name: str) -> str:
        """Returns the text of a shipped proxy file."""
        path = self.directory.parent / "cluster/proxy" / name
        if not path.exists():
            raise FailedError(f"{path} does not exist")
        return path.read_text()
