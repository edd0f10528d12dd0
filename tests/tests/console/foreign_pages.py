"""Pages of other sites, in a browser on the machine of a node without `auth`."""

import contextlib
import http.server
import threading
import urllib.parse
from collections.abc import Iterator
from typing import Any

from playwright.sync_api import Page, expect
from runner import main, scenario
from steps import NODES, call, heading

NODE = NODES[0][0]
PORT = urllib.parse.urlsplit(NODE).port
# The port of `python3 -m http.server`.
USUAL_PORT = 8000
EMPTY_PAGE = "<!doctype html><title>Another site</title>"
# `main.rs` gives the node the first name, and an origin with the second name.
NAMES = ["registry.example", "app.example", "site.example"]

# Returns what the page could read. It registers by a request that needs no preflight.
USE_NODE = """async ([node, id]) => {
    const status = (path, options) => fetch(node + path, options).then((answer) => answer.status, () => "hidden");
    const body = new Blob([JSON.stringify({ id, name: "payments", url: "http://10.0.0.7" })]);
    const socket = new WebSocket(`${node.replace("http", "ws")}/ws/registry`);
    const opened = new Promise((done) => ([socket.onopen, socket.onerror] = [() => done(true), () => done(false)]));
    return {
        backup: await status("/api/cluster/backup"),
        register: await status("/api/services/register", { method: "POST", body }),
        socket: await opened,
    };
}"""
ALLOWED = {"backup": 200, "register": 201, "socket": True}
HIDDEN = {"backup": "hidden", "register": "hidden", "socket": False}


class EmptyPage(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(EMPTY_PAGE.encode())


@contextlib.contextmanager
def local_server() -> Iterator[int]:
    """Serves an empty page on loopback, and returns the port."""
    try:
        server = http.server.ThreadingHTTPServer(("127.0.0.1", USUAL_PORT), EmptyPage)
    except OSError:
        # Without a network of the test's own, another program may have the port.
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), EmptyPage)
    with server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        server.shutdown()


def registered() -> list[str]:
    return [instance["id"] for instance in call("GET", "/api/services")["services"]]


def use_as_own_origin(page: Page, host: str) -> Any:
    """Runs a page at the node's port, as a site has after its name was pointed to the node."""
    # Probes answer to every name, and unlike the console they set no policy for scripts.
    origin = f"http://{host}:{PORT}"
    page.goto(f"{origin}/livez")
    return page.evaluate(USE_NODE, [origin, host])


@scenario
def site_whose_name_leads_to_the_node_gets_nothing(page: Page) -> None:
    answers = use_as_own_origin(page, "site.example")
    assert answers == {"backup": 403, "register": 403, "socket": False}, answers
    assert not registered()
    page.goto(f"http://site.example:{PORT}/")
    expect(page.get_by_text("allowed_hosts")).to_be_visible()


@scenario
def page_of_another_local_port_gets_nothing(page: Page) -> None:
    with local_server() as port:
        page.goto(f"http://localhost:{port}/")
        for node in (NODE, f"http://localhost:{PORT}"):
            answers = page.evaluate(USE_NODE, [node, "local"])
            assert answers == HIDDEN, answers
        # The origin of this frame is `null`.
        with page.expect_event("frameattached") as attached:
            page.set_content("<iframe sandbox=allow-scripts></iframe>")
        answers = attached.value.evaluate(USE_NODE, [NODE, "sandboxed"])
        assert answers == HIDDEN, answers
        # The node makes no backup for a link either. A navigation that has not ended would interrupt the next one.
        with page.expect_navigation(url="**/api/cluster/backup") as backup:
            page.evaluate("(url) => void (location.href = url)", f"{NODE}/api/cluster/backup")
        assert backup.value.status == 403, backup.value.status
    assert not registered()


@scenario
def name_of_the_operator_works(page: Page) -> None:
    page.goto(f"http://registry.example:{PORT}/")
    heading(page, "Nothing needs attention")
    answers = use_as_own_origin(page, "registry.example")
    assert answers == ALLOWED, answers


@scenario
def origin_of_the_operator_works(page: Page) -> None:
    page.goto(f"http://app.example:{PORT}/livez")
    answers = page.evaluate(USE_NODE, [NODE, "app"])
    assert answers == ALLOWED, answers


if __name__ == "__main__":
    main("--host-resolver-rules=" + ",".join(f"MAP {name} 127.0.0.1" for name in NAMES))
