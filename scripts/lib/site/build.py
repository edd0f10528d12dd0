"""Builds the site for scripts/site: gives mdBook a copy of the pages, and then follows each link in its HTML.

A page keeps its path in the repository, so links between pages need no change.
"""

import html
import os
import posixpath
import re
import shutil
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path
from urllib.parse import unquote, urlsplit

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
SITE = ROOT / "target/site"
SIDEBAR = "docs/SUMMARY.md"
PAGE = re.compile(r"(README|CHANGELOG|SECURITY|CONTRIBUTING|docs/.+|sdk/[^/]+/(README|docs/.+))\.md")
SIDEBAR_LINK = re.compile(r"(?<=\]\()[^)]+(?=\))")
HTML_LINK = re.compile(r'(?P<start><(?P<tag>a|img|source)\b[^>]*? (?:href|src|srcset)=")(?P<url>[^"]*)')


def git(*arguments: str) -> str:
    """Returns what git prints in the checkout."""
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True)


def resolve(page: str, path: str) -> str:
    """Returns the path in the repository that a relative path on a page means."""
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), path)) if path else page


def fail_on(faults: list[str]) -> None:
    """Ends the program if there are faults."""
    if faults:
        sys.exit("\n".join(f"error: {fault}" for fault in faults))


def read_sidebar(pages: set[str]) -> str:
    """Returns the sidebar with paths from the root. Fails unless it lists exactly these pages."""
    sidebar = SIDEBAR_LINK.sub(lambda link: resolve(SIDEBAR, link[0]), (ROOT / SIDEBAR).read_text("utf-8"))
    listed = set(SIDEBAR_LINK.findall(sidebar))
    faults = [
        f"{page} is not in the sidebar; add `- [TITLE]({posixpath.relpath(page, 'docs')})` to {SIDEBAR}"
        for page in sorted(pages - listed)
    ]
    fail_on(faults + [f"{SIDEBAR} lists {page}, but there is no such page" for page in sorted(listed - pages)])
    return sidebar


def run_mdbook(pages: set[str]) -> None:
    """Writes the site. Fails on a warning too, such as that of a `<placeholder>` which a browser would hide."""
    with tempfile.TemporaryDirectory() as book:
        shutil.copytree(HERE, book, dirs_exist_ok=True)
        for page in pages:
            Path(book, "src", page).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / page, Path(book, "src", page))
        Path(book, "src/SUMMARY.md").write_text(read_sidebar(pages), "utf-8")
        command = ["mdbook", "build", "--dest-dir", str(SITE), book]
        run = subprocess.run(command, env=os.environ | {"MDBOOK_LOG": "warn"}, stderr=subprocess.PIPE, text=True)
    if run.returncode or run.stderr:
        fail_on([f"mdBook says:\n{run.stderr.rstrip()}"])


def follow_links(pages: set[str], files: set[str], source: str) -> None:
    """Checks the links to pages and their anchors, copies the pictures, and points all other links at `source`."""
    # mdBook also writes the first page as index.html.
    built = {page.removesuffix(".md") + ".html": page for page in sorted(pages)} | {"index.html": "README.md"}
    texts = {path: (SITE / path).read_text("utf-8") for path in built}
    folders = {folder.as_posix() for file in files for folder in Path(file).parents}
    faults = []

    def follow(page: str, link: re.Match[str]) -> str:
        url = urlsplit(html.unescape(link["url"]))
        if url.scheme:
            return link[0]
        path = resolve(page, unquote(url.path))
        # mdBook has renamed each link to Markdown, also to a file that is not a page.
        file = path if path in files else re.sub(r"\.html$", ".md", path)
        if path in built:
            if url.fragment and f' id="{unquote(url.fragment)}"' not in texts[path]:
                faults.append(f"{built[page]} links to #{url.fragment}, which {file} does not have")
        elif link["tag"] != "a" and file in files:
            (SITE / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / file, SITE / file)
        elif file in files or file in folders:
            return link["start"] + html.escape(url._replace(path=f"{source}/{file}").geturl())
        else:
            faults.append(f"{built[page]} links to {file}, which is not in the repository")
        return link[0]

    for page, text in texts.items():
        (SITE / page).write_text(HTML_LINK.sub(partial(follow, page), text), "utf-8")
    fail_on(sorted(set(faults)))


def main(repository: str = "") -> None:
    """Builds the site. `repository` is the address of the repository on GitHub, if there is one."""
    source = ROOT.as_uri()
    if repository:
        source = f"{repository.rstrip('/')}/blob/{git('rev-parse', 'HEAD').strip()}"
        os.environ["MDBOOK_OUTPUT__HTML__GIT_REPOSITORY_URL"] = repository
    listed = git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")
    files = {file for file in listed if (ROOT / file).is_file()}
    pages = {file for file in files if PAGE.fullmatch(file)} - {SIDEBAR}
    run_mdbook(pages)
    follow_links(pages, files, source)
    print(f"Built {len(pages)} pages. Open {(SITE / 'index.html').as_uri()}")


if __name__ == "__main__":
    main(*sys.argv[1:])
