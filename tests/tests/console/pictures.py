"""Makes the pictures of the web console for the documentation. `scripts/tools/pictures` starts the nodes.

Arguments: the URL of a node of a new cluster, and the directory for the pictures. `$PROGRAM` is `rollcall`."""

import os
import signal
import sys
from pathlib import Path
from typing import Literal

from fleet import Fleet
from playwright.sync_api import ViewportSize, expect, sync_playwright

SIZE = ViewportSize(width=1280, height=720)
PICTURES: list[tuple[Literal["light", "dark"], str]] = [("light", "console.png"), ("dark", "console-dark.png")]
SERVICES = "accounts:3 basket:2 catalogue:4 gateway:3 invoices:2 mailer:2 ocr-worker:6 payments:4 sessions:3 tax:1"


def fill(fleet: Fleet) -> None:
    """Two of the replicas of `payments` fail their check, and the tenant `shop` loses a service."""
    failing = []
    for name, count in (service.split(":") for service in SERVICES.split()):
        for number in range(int(count)):
            is_failing = name == "payments" and number >= 2
            flags = ["--version", "2.5.0" if is_failing else "2.4.1", "--check", "/health"]
            program = fleet.run("default", name, f"eu-{number % 3 + 1}", *flags, host=f"127.0.1.{number + 1}")
            failing += [program] if is_failing else []
    fleet.run("shop", "cart", "eu-1", host="127.0.2.1")
    stock = fleet.run("shop", "stock", "eu-2", host="127.0.2.2")
    fleet.wait_until_registered()
    stock.send_signal(signal.SIGKILL)
    for program in failing:
        fleet.ports[program].status = 503
    fleet.command("maintenance", "on", "--host", "127.0.1.6", "--reason", "new disk")


def main() -> None:
    url, directory = sys.argv[1], Path(sys.argv[2])
    fleet = Fleet(url, "")
    fill(fleet)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=os.environ["CHROMIUM"], args=["--no-sandbox"])
        for scheme, file in PICTURES:
            context = browser.new_context(viewport=SIZE, device_scale_factor=1.5, color_scheme=scheme)
            page = context.new_page()
            page.goto(url)
            expect(page.get_by_role("row").filter(has_text="payments")).to_contain_text(
                "2 of 4 in error", timeout=120_000
            )
            expect(page.get_by_role("row").filter(has_text="stock")).to_contain_text("shop", timeout=60_000)
            # The reasons and the numbers in the rail follow a moment later.
            expect(page.get_by_role("row").filter(has_text="payments")).to_contain_text("503", timeout=60_000)
            expect(page.get_by_role("navigation")).to_contain_text(str(len(SERVICES.split())))
            # The page draws this part last.
            expect(page.get_by_role("region", name="Changes").get_by_role("listitem")).not_to_have_count(0)
            page.screenshot(path=directory / file)
        browser.close()
    fleet.stop()


if __name__ == "__main__":
    main()
