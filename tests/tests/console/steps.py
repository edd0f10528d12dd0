"""The steps of which the scenarios consist. `runner.py` describes the arguments."""

import importlib.resources
import json
import os
import re
import signal
import sys
import time
import urllib.parse
import urllib.request
from collections.abc import Callable
from typing import Any

from playwright.sync_api import BrowserContext, Error, Locator, Page, expect

# A busy machine needs many times as long as an idle one.
DEADLINE_MS = 60_000
NETWORK_CHANGES_MAX = 10
NODES = [(url, int(pid)) for url, pid in (node.rsplit("=", 1) for node in sys.argv[1:])]
TOKEN = os.environ["TOKEN"]
MARKUP = "<img src=x onerror=alert(1)>\"'&amp;"
VIEWS = ["Services", "Changes", "Sources", "Nodes", "Alerts", "Clusters", "Access"]


def call(method: str, path: str, body: object = None, token: str = TOKEN) -> Any:
    """Sends a request to the first node, as an agent or another operator does."""
    data = None if body is None else json.dumps(body).encode()
    headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
    request = urllib.request.Request(NODES[0][0] + path, data, headers, method=method)
    with urllib.request.urlopen(request, timeout=DEADLINE_MS / 1000) as answer:
        return json.loads(answer.read() or "null")


def register(id: str, name: str, status: str = "active", **more: object) -> None:
    body = {"id": id, "name": name, "url": "http://10.0.0.7:9000", "ttl_ms": 600_000, "status": status, **more}
    call("POST", "/api/services/register", body)


def enter_token(page: Page, token: str) -> None:
    page.get_by_label("Token", exact=True).fill(token)
    page.get_by_role("button", name="Sign in", exact=True).click()


def show(page: Page, query: str = "") -> None:
    """Opens a URL of the console. Chromium drops its requests when the network changes."""
    for _ in range(NETWORK_CHANGES_MAX):
        try:
            page.goto(f"{NODES[0][0]}/{query}")
            return
        except Error as error:
            if "ERR_NETWORK_CHANGED" not in error.message:
                raise
    raise AssertionError("the network changes all the time")


def heading(page: Page, text: str | re.Pattern[str]) -> None:
    expect(page.get_by_role("heading", level=1)).to_have_text(text)


def row(page: Page, table: str, name: str) -> Locator:
    """The row of a table whose head has this name, or the id of an instance."""
    subject = page.get_by_role("rowheader").filter(has=page.get_by_text(name, exact=True))
    return page.get_by_role("table", name=table, exact=True).get_by_role("row").filter(has=subject)


def act(page: Page, action: str, reason: str = "") -> None:
    """Clicks a button, and the button with the same name in the dialog that it opens."""
    page.get_by_role("button", name=action, exact=True).click()
    dialog = page.get_by_role("dialog")
    if reason:
        dialog.get_by_role("textbox", name="Reason", exact=True).fill(reason)
    confirm(dialog)
    dialog.get_by_role("button", name=action, exact=True).click()
    expect(dialog).to_have_count(0)


def confirm(dialog: Locator) -> None:
    """Types the number for which the dialog asks, if it does."""
    expect(dialog.get_by_role("heading")).to_be_visible()
    number = dialog.get_by_placeholder(re.compile(r"Type \d+ to confirm"))
    if number.count():
        text = number.get_attribute("placeholder") or ""
        number.fill(re.sub(r"\D", "", text))


def until(page: Page, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + DEADLINE_MS / 1000
    while not condition():
        assert time.monotonic() < deadline, "the condition is not met in time"
        page.wait_for_timeout(100)


def region(page: Page, name: str) -> Locator:
    return page.get_by_role("region", name=name, exact=True)


def rows(page: Page, table: str) -> Locator:
    return page.get_by_role("table", name=table, exact=True).locator("tbody tr")


def show_instance(page: Page, id: str) -> Locator:
    """Returns the first sentence."""
    show(page, f"?view=instance&id={urllib.parse.quote(id)}")
    return page.locator(".head > p")


def open_view(page: Page, view: str) -> None:
    page.get_by_role("navigation", name="Views").get_by_role("link", name=view, exact=True).click()
    heading(page, re.compile("attention$") if view == "Overview" else view)


def check_accessibility(page: Page) -> None:
    """Checks WCAG 2.2 AA as far as axe can, and that nobody must scroll sideways on a small screen."""
    if not page.evaluate("'axe' in window"):
        # The package has no types, and only its copy of axe is needed.
        axe = importlib.resources.files("axe_playwright_python").joinpath("axe.min.js").read_text()
        page.evaluate(axe)
    options = {"runOnly": ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"], "resultTypes": ["violations"]}
    found = page.evaluate("options => axe.run(options)", options)["violations"]
    faults = [(fault["id"], node["html"], node["failureSummary"]) for fault in found for node in fault["nodes"]]
    assert not faults, (page.url, faults)
    # The second is the least with the rail beside the view.
    for width in (320, 901):
        page.set_viewport_size({"width": width, "height": 700})
        assert page.evaluate("document.documentElement.scrollWidth") <= width, (page.url, width)
    page.set_viewport_size({"width": 1280, "height": 800})


def signed_out(page: Page) -> BrowserContext:
    """Pages that get no token from those of the other scenarios."""
    browser = page.context.browser
    assert browser
    context = browser.new_context()
    context.set_default_timeout(DEADLINE_MS)
    return context


def send_signal(nodes: list[tuple[str, int]], number: signal.Signals) -> None:
    for _, pid in nodes:
        os.kill(pid, number)
