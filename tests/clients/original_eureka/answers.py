"""Sends a request to a server, and brings its answers in JSON and XML into one shape."""

import http.client
import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any
from xml.etree import ElementTree

from .sequences import Request

JSON = "application/json"
XML = "application/xml"

Tree = dict[str, Any]

# The elements of XML that have a list in JSON, by the name of their parent.
_LISTS = {"applications": "application", "application": "instance"}


@dataclass
class Answer:
    """Only a lookup that succeeds has bodies, because clients read nothing but the status of other answers."""

    status: int
    bodies: dict[str, Tree] = field(default_factory=dict)

    def lists(self) -> Iterator[Tree]:
        """The members `applications` of both formats."""
        return (body["applications"] for body in self.bodies.values() if "applications" in body)

    def instances(self, *media_types: str) -> Iterator[Tree]:
        """The instances in these formats, or else in both."""
        for media_type, body in self.bodies.items():
            if media_type in (media_types or (JSON, XML)):
                if "instance" in body:
                    yield body["instance"]
                for application in _applications(body):
                    yield from application["instance"]


def send(port: int, request: Request, media_type: str) -> tuple[int, bytes]:
    """Returns the status and the body."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    try:
        body = None if request.body is None else request.body.encode()
        headers = {"Accept": media_type, "Content-Type": media_type}
        connection.request(request.method, f"/eureka/{request.path}", body, headers)
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


def ask(port: int, request: Request, application_names: set[str]) -> Answer:
    """Asks for a lookup in both formats. Lists keep only these applications, but their hash counts all."""
    is_xml = (request.body or "").startswith("<")
    status, in_json = send(port, request, XML if is_xml else JSON)
    if request.method != "GET":
        return Answer(status)
    status_in_xml, in_xml = send(port, request, XML)
    if status_in_xml != status:
        raise SystemExit(f"GET {request.path} gets {status} in JSON, but {status_in_xml} in XML")
    if status != 200:
        return Answer(status)
    root = ElementTree.fromstring(in_xml)
    answer = Answer(status, {JSON: json.loads(in_json), XML: {root.tag: _tree_of(root)}})
    for listed in answer.lists():
        listed["application"] = [it for it in listed["application"] if it["name"] in application_names]
    # Outside the delta, the original has the order of its hash tables, on which no client can rely.
    if request.path != "apps/delta":
        for body in answer.bodies.values():
            _applications(body).sort(key=lambda application: application["name"])
            for application in _applications(body):
                application["instance"].sort(key=lambda instance: instance.get("instanceId", ""))
    return answer


def _applications(body: Tree) -> list[Tree]:
    if "application" in body:
        return [body["application"]]
    applications: list[Tree] = body.get("applications", {}).get("application", [])
    return applications


def _tree_of(element: ElementTree.Element) -> Tree | str:
    """As in Eureka's JSON, the name of an attribute begins with `@`, and the text beside attributes is `$`."""
    text = (element.text or "").strip()
    tree: Tree = {f"@{name}": value for name, value in element.attrib.items()}
    if element.tag in _LISTS:
        tree[_LISTS[element.tag]] = []
    for child in element:
        if child.tag == _LISTS.get(element.tag):
            tree[child.tag].append(_tree_of(child))
        elif child.tag in tree:
            raise SystemExit(f"<{element.tag}> has <{child.tag}> twice")
        else:
            tree[child.tag] = _tree_of(child)
    if tree and text:
        tree["$"] = text
    return tree or text
