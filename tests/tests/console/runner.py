"""Runs all functions with the decorator `scenario` in Chromium, in their order. A failed assertion fails the test.

`main.rs` starts the cluster. Arguments: the URL and the process id of each node, as `http://127.0.0.1:7900=4711`.
`$TOKEN` is the administrator's token, if there is one, and `$PROGRAM` is `rollcall`."""

import os
import time
import traceback
from collections.abc import Callable

from playwright.sync_api import BrowserContext, Dialog, Page, expect, sync_playwright
from steps import DEADLINE_MS

Scenario = Callable[[Page], None]
scenarios: list[Scenario] = []


def scenario(run: Scenario) -> Scenario:
    scenarios.append(run)
    return run


def watch_for_errors(context: BrowserContext, errors: list[str]) -> None:
    def close(dialog: Dialog) -> None:
        errors.append(f"the page opened a dialog: {dialog.message}")
        # Until then the page stands still, and Playwright would wait for it without a limit.
        dialog.dismiss()

    context.on("weberror", lambda error: errors.append(str(error.error)))
    context.on("dialog", close)
    # The browser reports each refused request here too, and the policy's violations.
    context.on(
        "console", lambda message: errors.append(message.text) if "Content Security Policy" in message.text else None
    )


def main(*browser_flags: str) -> None:
    expect.set_options(timeout=DEADLINE_MS)
    errors: list[str] = []
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(
            executable_path=os.environ["CHROMIUM"], args=["--no-sandbox", "--no-proxy-server", *browser_flags]
        )
        # Without a graphics processor, moving bars cost processor time.
        context = browser.new_context(viewport={"width": 1280, "height": 800}, reduced_motion="reduce")
        context.set_default_timeout(DEADLINE_MS)
        watch_for_errors(context, errors)
        page = context.new_page()
        for run in scenarios:
            began = time.monotonic()
            print(run.__name__, flush=True)
            try:
                run(page)
                assert not errors
            except Exception:
                traceback.print_exc()
                print(f"after {time.monotonic() - began:.1f} s; the page has reported {errors}", flush=True)
                # Playwright would first wait for a browser that may no longer answer. It ends with this process.
                os._exit(1)
            print(f"  {time.monotonic() - began:.1f} s", flush=True)
        browser.close()
