"""The steps of which the scenarios in `browser.py` consist. It describes the arguments."""

import json
import os
import re
import sys
import urllib.request
from typing import Any

from playwright.sync_api import Error, Locator, Page, expect

# A busy machine needs many times as long as an idle one.
DEADLINE_MS = 60_000
NETWORK_CHANGES_MAX = 10
NODES = [(url, int(pid)) for url, pid in (node.rsplit("=", 1) for node in sys.argv[1:])]
TOKEN = os.environ["TOKEN"]


def call(method: str, path: str, body: object = None) -> Any:
    """Sends a request to the first node, as an agent or another operator does."""
    data = None if body is None else json.dumps(body).encode()
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
    request = urllib.request.Request(NODES[0][0] + path, data, headers, method=method)
    with urllib.request.urlopen(request, timeout=DEADLINE_MS / 1000) as answer:
        return json.load(answer)


def register(id: str, name: str, status: str = "active", **more: object) -> None:
    body = {"id": id, "name": name, "url": "http://10.0.0.7:9000", "ttl_ms": 600_000, "status": status, **more}
    call("POST", "/api/services/register", body)


def enter_token(page: Page, token: str) -> None:
    page.get_by_label("Token", exact=True).fill(token)
    page.get_by_role("button", name="Sign in", exact=True).click()


def show(page: Page, query: str = "") -> None:
    """Opens a URL of the console. Other tests change the machine's network, and Chromium then drops its requests."""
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
    """The row of a table whose head is a link with this name."""
    subject = page.get_by_role("rowheader").filter(has=page.get_by_role("link", name=name, exact=True))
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
