"""Lets the scenarios drive the Python SDK. ../README.md describes the orders."""

import asyncio
import json
import ssl
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import httpx2
from rollcall_client import Client, RollcallError, Watch


class Driver:
    """One client, with the instance that it keeps alive and the service that it follows."""

    def __init__(self, order: dict[str, Any]) -> None:
        settings = {name: order[name] for name in ("token", "tenant", "ca")}
        if order["fixed"]:
            settings["fixed_endpoints"] = True
        if order["timeout_ms"]:
            settings["timeout"] = order["timeout_ms"] / 1000
        self.client = Client(order["endpoints"], **settings)
        self.watched: set[str] = set()
        self.changes: list[str] = []

    def obey(self, order: dict[str, Any]) -> dict[str, Any]:
        """Returns the answer."""
        match order["do"]:
            case "find":
                ids = [found.id for found in self.client.find(name=order["name"])]
                return {"ids": ids, "stale": self.client.staleness is not None}
            case "find_many":
                with ThreadPoolExecutor(order["count"]) as pool:
                    list(pool.map(lambda _: self.client.find(name=order["name"]), range(order["count"])))
            case "register":
                self.client.register_once(order["name"], order["url"], id=order["id"], ttl=3600)
            case "deregister":
                self.client.deregister(order["id"])
            case "keep":
                self.kept = self.client.register(order["name"], order["url"], id=order["id"])
            case "report":
                self.kept.report(status=order["status"])
            case "stop":
                stopping = ThreadPoolExecutor().submit(self.kept.stop, order["pause_ms"] / 1000)
                if not order["pause_ms"]:
                    stopping.result()
            case "state":
                return {"state": self.kept.state}
            case "end":
                self.kept.close()
            case "crash":
                with suppress(RuntimeError), self.kept:
                    raise RuntimeError
            case "watch":
                self.directory = self.client.directory(name=order["name"])
                self.watching = ThreadPoolExecutor().submit(self._follow, self.client.watch(name=order["name"]))
            case "view":
                if self.watching.done():
                    return {"error": f"the watch has ended: {self.watching.exception()}"}
                return {"views": [list(self.watched), [found.id for found in self.directory.services]]}
            case "changes":
                return {"changes": self.changes}
            case "staleness":
                return {"stale": self.directory.staleness is not None}
            case "open":
                self._open(order)
            case "instances":
                return {"statuses": {found.id: found.status for found in self.directory.services}}
            case "call":
                calls = self._call(order["count"], order["cancel_ms"] / 1000, order["at_once"])
                return {"outcomes": asyncio.run(calls)}
            case "send":
                return self._send(order)
            case "pick":
                return {
                    "ids": [self.directory.pick().id, self.client.pick(name=order["name"], strategy="round_robin").id]
                }
            case unknown:
                raise ValueError(f"unknown order {unknown}")
        return {}

    def _open(self, order: dict[str, Any]) -> None:
        options = {"wait": order["wait"], "renew_sessions": order["renew_sessions"]}
        match order["by"]:
            case "name":
                self.directory = self.client.directory(name=order["text"], **options)
            case "task":
                self.directory = self.client.directory(task=order["text"], cache_file=order["cache_file"], **options)
            case _:
                self.directory = self.client.directory(self.client.search(order["text"])[0], **options)

    async def _call(self, count: int, patience: float, at_once: int) -> list[str]:
        outcomes = []
        calls = iter(range(count))

        async def call_in_turn(http: httpx2.AsyncClient) -> None:
            for _ in calls:
                try:
                    outcomes.append((await asyncio.wait_for(http.post("http://agent"), patience)).text)
                except TimeoutError:
                    outcomes.append("cancelled")
                except httpx2.TransportError:
                    outcomes.append("failed")

        async with httpx2.AsyncClient(transport=self.directory.transport(host="agent"), timeout=None) as http:
            await asyncio.gather(*(call_in_turn(http) for _ in range(at_once)))
        return outcomes

    def _send(self, order: dict[str, Any]) -> dict[str, Any]:
        """Makes a new HTTP client each time, as frameworks do. Loading the system's authorities for it is slow."""
        transport = self.directory.transport(host="counter", verify=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        with httpx2.Client(transport=transport, timeout=None) as http:
            try:
                response = http.request(
                    order["method"], order["url"], headers=order["headers"], content=order["body"]
                )
            except httpx2.TransportError as error:
                return {"failure": repr(error)}
        return {"status": response.status_code, "headers": dict(response.headers), "body": response.text}

    def _follow(self, watch: Watch) -> None:
        for change in watch:
            if change.kind != "present":
                self.changes.append(f"{change.kind} {change.service.id}")
            (self.watched.discard if change.is_gone else self.watched.add)(change.service.id)


def main() -> None:
    """Answers each line of the input by one line."""
    for order in map(json.loads, sys.stdin):
        answer: dict[str, Any] = {}
        try:
            if order["do"] == "connect":
                driver = Driver(order)
            else:
                answer = driver.obey(order)
        except RollcallError as error:
            applied = getattr(error, "may_have_been_applied", False)
            answer = {"error": repr(error), "code": getattr(error, "code", None), "may_have_been_applied": applied}
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    main()
