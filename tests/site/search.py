"""Types questions into the search of the built site, and fails unless each answer is among the first hits.

Run `./scripts/site` first. The argument is the path of Chromium.
"""

import sys
from pathlib import Path

from playwright.sync_api import Page, expect, sync_playwright

SITE = Path(__file__).resolve().parents[2] / "target/site"
RANK_MAX = 3

# The section that answers, and what people type: a whole question, and its key words.
QUESTIONS = {
    "docs/operate/environments.html#keep-staging-and-production-apart": [
        "How do I keep staging and production apart?",
        "staging production",
        "separate environments",
    ],
    "docs/guides/integration-tests.html#use-a-real-rollcall-in-your-integration-tests": [
        "How do I use a real Rollcall in my own integration tests?",
        "integration tests",
    ],
    "docs/operate/disks.html#bring-back-a-node-whose-disk-is-full": [
        "How do I bring back a node whose disk is full?",
        "disk full",
        "No space left on device",
    ],
    "docs/operate/debug-logs.html#turn-on-debug-logs": [
        "How do I get debug logs?",
        "debug logs",
        "verbose logging",
    ],
    "docs/concepts/guarantees.html#the-whole-registry-is-down": [
        "What if the whole registry is down?",
        "registry down",
        "all nodes down",
    ],
    "CHANGELOG.html#changelog": [
        "changelog",
        "release notes",
    ],
}


def search(page: Page, query: str) -> list[str]:
    """Returns the hits in their order, each as the path of its page and its anchor."""
    box = page.locator("#mdbook-searchbar")
    box.fill(query)
    # mdBook searches when a key is released.
    box.press("End")
    expect(page.locator("#mdbook-searchresults-header")).to_contain_text(f"'{query}'", timeout=60_000)
    links = page.locator("#mdbook-searchresults a")
    hits: list[str] = links.evaluate_all("links => links.map((link) => link.pathname + link.hash)")
    return [hit.removeprefix(SITE.as_uri().removeprefix("file://") + "/") for hit in hits]


def main(chromium: str) -> None:
    """Prints the rank of each answer."""
    faults = []
    with sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=chromium).new_page()
        page.goto((SITE / "index.html").as_uri())
        page.locator("#mdbook-search-toggle").click()
        # mdBook loads its index now, and ignores keys until then.
        page.wait_for_function("window.search.doc_urls && !document.querySelector('.searching')")
        for answer, queries in QUESTIONS.items():
            for query in queries:
                first_hits = search(page, query)[:RANK_MAX]
                if answer in first_hits:
                    print(f"hit {first_hits.index(answer) + 1} answers: {query}")
                else:
                    faults.append(f"the search for {query!r} begins with {first_hits}, and not with {answer}")
    if faults:
        sys.exit("\n".join(f"error: {fault}" for fault in faults))


if __name__ == "__main__":
    main(*sys.argv[1:])
