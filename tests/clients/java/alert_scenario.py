"""Spring reports a failure while it starts and while it stops. Neither may raise an alert."""

import json
import threading
import time
from collections.abc import Callable, Sequence
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

from harness.client import Site
from harness.processes import Launch, reserve_port, until
from harness.verdict import Verdict
from harness.world import World

CONTROL = "silent-control"

CONTROL_TTL_MS = 50_000
"""Longer than the nodes hold back an alert about a reported failure."""

MOVE_S_MAX = 6
"""A replica that reported good health again during its pause of 6.5 s would get calls for longer."""


class Webhook(HTTPServer):
    """Keeps the alerts that it gets."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", reserve_port()), _AlertHandler)
        self.alerts: list[Any] = []


class _AlertHandler(BaseHTTPRequestHandler):
    server: Webhook

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        self.server.alerts += json.loads(body)["alerts"]
        self.send_response(204)
        self.end_headers()

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        """The scenario reports the alerts."""


def orderly_start_and_stop(launches: Sequence[Callable[[Site], Launch]], world: World, verdict: Verdict) -> None:
    """Each kind of replica starts and stops as the only instance, so an alert about the service would show too."""
    for replica in world.replicas:
        replica.process.terminate()
    with Webhook() as webhook:
        threading.Thread(target=webhook.serve_forever, daemon=True).start()
        try:
            world.cluster.command("alerts", "set", "test", "--url", f"http://127.0.0.1:{webhook.server_port}/")
            for launch_at in launches:
                _start_and_stop(launch_at, world, verdict)
            _wait_for_a_true_alert(world, webhook)
        finally:
            webhook.shutdown()
    summaries = [alert["summary"] for alert in webhook.alerts if alert.get("service_name") != CONTROL]
    verdict.judge("alerts", len(summaries), 0, "; ".join(summaries))


def _start_and_stop(launch_at: Callable[[Site], Launch], world: World, verdict: Verdict) -> None:
    replica = world.start_program("replica", launch_at, world.replica_token)
    world.wait_until_active(replica)
    world.wait_until_calls_reach([replica])
    stopped_at = time.monotonic()
    replica.process.terminate()
    calls_s = [sent.sent_at - stopped_at for sent in world.load.since(stopped_at) if sent.replica]
    verdict.judge("calls_for_s", max(calls_s, default=0), MOVE_S_MAX)


def _wait_for_a_true_alert(world: World, webhook: Webhook) -> None:
    """Alerts arrive in order. So that of an instance which expires later shows that no other is still to come."""
    registration = {"id": CONTROL, "name": CONTROL, "url": f"http://127.0.0.1:{reserve_port()}"}
    world.cluster.ask("POST", "/api/services/register", registration | {"ttl_ms": CONTROL_TTL_MS})
    until("the webhook hears of an expiry", lambda: any(alert["service_id"] == CONTROL for alert in webhook.alerts))
