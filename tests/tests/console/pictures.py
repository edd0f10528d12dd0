"""Makes the pictures of the web console for the documentation. `scripts/tools/pictures` starts the nodes.

Arguments: the URL of a node of a new cluster, and the directory for the pictures."""

import json
import os
import sys
import threading
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Literal

from playwright.sync_api import ViewportSize, expect, sync_playwright

SIZE = ViewportSize(width=1280, height=720)
PICTURES: list[tuple[Literal["light", "dark"], str]] = [("light", "console.png"), ("dark", "console-dark.png")]
SERVICES = (
    "accounts:8 audit-sink:3 basket:12 catalogue:24 currency-rates:2 delivery-slots:6 edge-gateway:18 embedder:32 "
    "fraud-score:9 invoices:4 label-printer:11 mailer:4 ocr-worker:40 orders:16 payments:14 postcode:2 price-rules:5 "
    "returns:4 search-index:6 sessions:10 shipping:7 stock:12 tax:3 thumbnailer:20"
)
PROBLEMS = {"payments-1": "error", "payments-2": "error", "search-index-1": "degraded", "thumbnailer-1": "offline"}


def call(method: str, url: str, body: object) -> None:
    request = urllib.request.Request(
        url, json.dumps(body).encode(), {"Content-Type": "application/json"}, method=method
    )
    urllib.request.urlopen(request, timeout=30).close()


class Unavailable(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response_only(503)
        self.end_headers()


def fill(url: str) -> None:
    server = ThreadingHTTPServer(("127.0.0.1", 0), Unavailable)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    failing = {"status": "active", "checks": [{"id": "db", "url": f"http://127.0.0.1:{server.server_port}/"}]}
    for name, count in (service.split(":") for service in SERVICES.split()):
        for number in range(1, int(count) + 1):
            id = f"{name}-{number}"
            version = "2.5.0" if PROBLEMS.get(id) == "error" else "2.4.1"
            body = {
                "id": id,
                "name": name,
                "url": f"http://10.0.1.{number}:9000",
                "version": version,
                "ttl_ms": 3_600_000,
            }
            more = {"status": PROBLEMS.get(id, "active"), "locality": {"zone": f"eu-{number % 3 + 1}"}}
            call(
                "POST", f"{url}/api/services/register", body | more | (failing if PROBLEMS.get(id) == "error" else {})
            )
    call("PUT", f"{url}/api/services/mailer-2/maintenance", {"reason": "new disk"})


def main() -> None:
    url, directory = sys.argv[1], Path(sys.argv[2])
    fill(url)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=os.environ["CHROMIUM"], args=["--no-sandbox"])
        for scheme, file in PICTURES:
            context = browser.new_context(viewport=SIZE, device_scale_factor=1.5, color_scheme=scheme)
            page = context.new_page()
            page.goto(url)
            expect(page.get_by_role("row").filter(has_text="payments")).to_contain_text(
                "2 of 14 in error", timeout=60_000
            )
            # The reasons and the numbers in the rail follow a moment later.
            expect(page.get_by_role("row").filter(has_text="payments")).to_contain_text("503", timeout=60_000)
            expect(page.get_by_role("navigation")).to_contain_text(str(len(SERVICES.split())))
            # The page draws this part last.
            expect(page.get_by_role("region", name="Changes").get_by_role("listitem")).not_to_have_count(0)
            page.screenshot(path=directory / file)
        browser.close()


if __name__ == "__main__":
    main()
