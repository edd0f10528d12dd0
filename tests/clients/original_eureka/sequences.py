"""The fixed sequences of requests that the original and Rollcall both get.

Each sequence has applications of its own, because a delta remembers the changes of earlier sequences.
"""

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import Any

OWN_DATA_CENTER = {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"}
AMAZON = {"@class": "com.netflix.appinfo.AmazonInfo", "name": "Amazon"}
# When Spring's instance last changed, by its own clock. Any later time in an answer comes from the server's clock.
CHANGED_MS = 1_700_000_000_000


@dataclass(frozen=True)
class Request:
    """The path is below `/eureka/`. If only this request has an intended difference, it bears that name."""

    method: str
    path: str
    body: str | None = None
    difference: str = ""


def register(app: str, instance_id: str | None, **members: Any) -> Request:
    """A small registration in JSON. A member with the value None is left out."""
    instance = {
        "instanceId": instance_id,
        "app": app,
        "hostName": "host-1.example",
        "ipAddr": "127.0.0.7",
        "vipAddress": app.lower(),
        "status": "UP",
        "port": {"$": 8080, "@enabled": "true"},
        "dataCenterInfo": OWN_DATA_CENTER,
    } | members
    body = {"instance": {name: value for name, value in instance.items() if value is not None}}
    return Request("POST", f"apps/{app}", json.dumps(body))


def register_in_xml(app: str, members: str) -> Request:
    """A registration as fargo writes it, with `members` for the ID and the data centre."""
    body = f"""<instance>{members}<hostName>host-1.example</hostName><app>{app}</app><ipAddr>127.0.0.7</ipAddr>
        <vipAddress>{app}</vipAddress><secureVipAddress>{app}</secureVipAddress><status>UP</status>
        <overriddenstatus></overriddenstatus><homePageUrl></homePageUrl><statusPageUrl></statusPageUrl>
        <healthCheckUrl></healthCheckUrl><countryId>0</countryId>
        <leaseInfo><renewalIntervalInSecs>2</renewalIntervalInSecs><durationInSecs>0</durationInSecs></leaseInfo>
        <metadata><zone>a</zone></metadata>
        <port enabled="true">8080</port><securePort enabled="false">0</securePort></instance>"""
    return Request("POST", f"apps/{app}", body)


def read(*paths: str) -> Iterator[Request]:
    """Looks up each path."""
    return (Request("GET", path) for path in paths)


def put(path: str) -> Request:
    """A renewal, an override or new metadata."""
    return Request("PUT", path)


def delete(path: str) -> Request:
    """A deregistration, or the end of an override."""
    return Request("DELETE", path)


def differing(difference: str, *requests: Request) -> Iterator[Request]:
    """Marks requests whose answers have this intended difference."""
    return (replace(request, difference=difference) for request in requests)


def life(registration: Request, instance_id: str) -> Iterator[Request]:
    """Registers, looks up, renews and deregisters an instance that the client knows by `instance_id`."""
    application = registration.path
    instance = f"{application}/{instance_id}"
    yield put(instance)
    yield registration
    yield from read(instance, application, "apps/")
    yield put(instance)
    yield delete(instance)
    yield from read(instance, application, "apps/")
    yield delete(instance)


def taken_by_one(difference: str, registration: Request, instance_id: str) -> Iterator[Request]:
    """A registration that only one server accepts. Its deregistration shows that the other has stored nothing."""
    return differing(difference, registration, delete(f"{registration.path}/{instance_id}"))


def spring() -> Iterator[Request]:
    """Spring names the time of its last change in most requests, and registers as `DOWN` before it stops."""
    instance_id = "127.0.0.7:spring:8080"
    instance = f"apps/SPRING/{instance_id}"
    lease = {"renewalIntervalInSecs": 10, "durationInSecs": 30, "registrationTimestamp": 0, "evictionTimestamp": 0}
    members: dict[str, Any] = {
        "sid": "na",
        "homePageUrl": "http://127.0.0.7:8080/",
        "statusPageUrl": "http://127.0.0.7:8080/actuator/info",
        "healthCheckUrl": "http://127.0.0.7:8080/actuator/health",
        "secureVipAddress": "spring",
        "countryId": 1,
        "overriddenStatus": "UNKNOWN",
        "leaseInfo": lease,
        "isCoordinatingDiscoveryServer": False,
        "lastUpdatedTimestamp": CHANGED_MS,
        "securePort": {"$": 443, "@enabled": "false"},
        "metadata": {"zone": "a", "management.port": "8080", "version": "2.0.1"},
    }
    yield from read("apps/", "apps/delta")
    yield register("SPRING", instance_id, lastDirtyTimestamp=CHANGED_MS, **members)
    yield from read("apps/", "apps/delta", f"instances/{instance_id}")
    yield put(f"{instance}?status=UP&lastDirtyTimestamp={CHANGED_MS}")
    yield put(f"{instance}?status=UP&lastDirtyTimestamp={CHANGED_MS - 1}")
    yield put(f"{instance}?status=UP&lastDirtyTimestamp={CHANGED_MS + 1}")
    yield put(f"{instance}/status?value=OUT_OF_SERVICE&lastDirtyTimestamp={CHANGED_MS}")
    yield put(f"{instance}?status=UP&lastDirtyTimestamp={CHANGED_MS}")
    yield from read(instance, "apps/delta")
    yield delete(f"{instance}/status?value=UP&lastDirtyTimestamp={CHANGED_MS}")
    yield from read(instance, "apps/delta")
    yield register("SPRING", instance_id, status="DOWN", lastDirtyTimestamp=CHANGED_MS + 2, **members)
    yield from read("apps/delta")
    yield register("SPRING", instance_id, lastDirtyTimestamp=CHANGED_MS, **members)
    yield from read(instance)
    yield delete(instance)
    yield from read("apps/", "apps/delta")


def fargo() -> Iterator[Request]:
    """The client of go-kit sends empty texts for what it lacks, and speaks JSON or XML."""
    members: dict[str, Any] = {
        "overriddenstatus": "",
        "homePageUrl": "",
        "statusPageUrl": "",
        "healthCheckUrl": "",
        "countryId": 0,
        "leaseInfo": {"renewalIntervalInSecs": 2, "durationInSecs": 0},
        "metadata": {},
        "port": {"$": "8080", "@enabled": "true"},
        "securePort": {"$": "0", "@enabled": "false"},
        "dataCenterInfo": {"name": "MyOwn", "@class": "com.netflix.appinfo.MyDataCenterInfo"},
    }
    yield from life(register("fargo", "fargo-1", **members), "fargo-1")
    in_xml = "<instanceId>fargo-2</instanceId><dataCenterInfo><name>MyOwn</name><metadata/></dataCenterInfo>"
    yield from life(register_in_xml("fargo", in_xml), "fargo-2")
    yield from read("apps/delta")


def kratos() -> Iterator[Request]:
    """Kratos sends the name of the application, in capitals, as its host name and its VIP address."""
    instance_id = "127.0.0.7:KRATOS:8080"
    metadata = {"Endpoints": "http://127.0.0.7:8080", "ID": "i-8080", "Name": "kratos", "Version": "v1.0.0"}
    yield register("KRATOS", instance_id, hostName="KRATOS", vipAddress="KRATOS", metadata=metadata)
    yield from read("v2/apps", "v2/apps/KRATOS", "vips/KRATOS")
    yield from differing("vip-in-any-case", *read("vips/kratos"))
    yield put(f"v2/apps/KRATOS/{instance_id}")
    yield delete(f"v2/apps/KRATOS/{instance_id}")
    yield from read("v2/apps", "v2/apps/KRATOS")


def eureka_js_client() -> Iterator[Request]:
    """Its shortest configuration has no ID, a bare port and no class."""
    yield from life(register("js", None, vipAddress="js.example"), "host-1.example")
    yield from read("apps/delta")
    yield from taken_by_one("lenient", register("js", "js-1", port=8080), "js-1")
    yield from taken_by_one("lenient", register("js", "js-2", dataCenterInfo={"name": "MyOwn"}), "js-2")


def ids() -> Iterator[Request]:
    """Each registration is followed by renewals with all IDs that it could have."""
    metadata = {"metadata": {"instance-id": "i-0abc", "availability-zone": "eu-1a"}}
    in_xml = "<dataCenterInfo><name>{}</name><metadata><instance-id>i-0abc</instance-id></metadata></dataCenterInfo>"
    for registration in (
        register("id-host", None),
        register("id-empty", ""),
        register("id-amazon", None, dataCenterInfo=AMAZON | metadata),
        register("id-amazon-empty", "", dataCenterInfo=AMAZON | metadata),
        register("id-amazon-own", "own", dataCenterInfo=AMAZON | metadata),
        register("id-amazon-no-id", None, dataCenterInfo=AMAZON | {"metadata": {"availability-zone": "eu-1a"}}),
        register("id-amazon-empty-id", None, dataCenterInfo=AMAZON | {"metadata": {"instance-id": ""}}),
        register("id-own-amazon-class", None, dataCenterInfo=AMAZON | {"name": "MyOwn"} | metadata),
        register_in_xml("id-xml-amazon", in_xml.format("Amazon")),
        register_in_xml("id-xml-amazon-empty", "<instanceId></instanceId>" + in_xml.format("Amazon")),
        register_in_xml("id-xml-own", in_xml.format("MyOwn")),
    ):
        yield registration
        yield from read(registration.path)
        for instance_id in ("i-0abc", "host-1.example", "own"):
            yield put(f"{registration.path}/{instance_id}")
            yield delete(f"{registration.path}/{instance_id}")
    for data_center, instance_id in (
        ({"name": "Amazon"}, "i-0abc"),
        ({"name": "MyOwn"}, "host-1.example"),
        (OWN_DATA_CENTER, "host-1.example"),
        (OWN_DATA_CENTER | {"name": "Netflix"}, "host-1.example"),
    ):
        registration = register("id-lenient", None, dataCenterInfo=data_center | metadata)
        yield from taken_by_one("lenient", registration, instance_id)


def delta_within_an_application() -> Iterator[Request]:
    """The IDs run against the order of time, so that an answer in the order of IDs shows."""

    def at_port(app: str, instance_id: str, port: int, status: str = "UP") -> Request:
        return register(app, instance_id, port={"$": port, "@enabled": "true"}, status=status)

    changes: dict[str, Callable[[str], list[Request]]] = {
        "deleted-then-added": lambda app: [at_port(app, "z", 1), delete(f"apps/{app}/z"), at_port(app, "a", 2)],
        "added-then-deleted": lambda app: [at_port(app, "a", 1), at_port(app, "z", 2), delete(f"apps/{app}/a")],
        "same-address": lambda app: [at_port(app, "z", 1), delete(f"apps/{app}/z"), at_port(app, "a", 1)],
        "same-address-late": lambda app: [at_port(app, "a", 1), at_port(app, "z", 1), delete(f"apps/{app}/a")],
        "same-id": lambda app: [at_port(app, "a", 1), delete(f"apps/{app}/a"), at_port(app, "a", 2)],
        "changed-twice": lambda app: [
            at_port(app, "a", 1),
            at_port(app, "z", 2),
            at_port(app, "m", 3),
            at_port(app, "a", 1, "DOWN"),
            put(f"apps/{app}/z"),
        ],
    }
    for app, requests in changes.items():
        yield from requests(app)
        yield from read("apps/delta")


def delta_between_applications() -> Iterator[Request]:
    """The names run against the order of time."""
    yield register("order-z", "1")
    yield register("order-a", "1")
    yield register("order-m", "1")
    yield from read("apps/delta")
    yield register("order-z", "1", status="DOWN")
    yield from read("apps/delta")
    yield delete("apps/order-a/1")
    yield register("order-b", "1")
    yield from read("apps/delta")


def _statuses(app: str, *steps: str, difference: str = "") -> Iterator[Request]:
    """A step is a registered status, or `=` and an override, or `-` and the status with which an override ends."""
    instance = f"apps/{app}/{app}-1"
    for number, step in enumerate(steps, 1):
        if step.startswith("="):
            yield put(f"{instance}/status?value={step[1:]}")
        elif step.startswith("-"):
            yield delete(f"{instance}/status" + (f"?value={step[1:]}" if step[1:] else ""))
        else:
            yield register(app, f"{app}-1", status=step)
        if difference and number == len(steps):
            yield from differing(difference, *read(instance), put(instance))
        else:
            yield from read(instance, "apps/")
            yield put(instance)
    yield delete(instance)


def overrides() -> Iterator[Request]:
    """How registered statuses and overrides outrank each other."""
    yield from _statuses("lasts", "UP", "=OUT_OF_SERVICE", "UP", "DOWN", "UP", "-UP")
    yield from _statuses("up", "DOWN", "=UP", "STARTING", "UP", "-DOWN")
    yield from _statuses("down", "UP", "=DOWN", "UP")
    yield from _statuses("ends", "UP", "=OUT_OF_SERVICE", "-", difference="override-ends-at-once")
    yield from _statuses("same", "UP", "=UP", difference="override-is-stored")
    yield from _statuses("leaves", "UP", "OUT_OF_SERVICE", difference="registered-status-counts")
    yield from _statuses("unknown", "UNKNOWN", difference="unknown-renews")
    yield from taken_by_one("odd-status", register("odd", "odd-1", status="ASLEEP"), "odd-1")
    yield register("odd", "odd-2")
    yield from differing("odd-status", put("apps/odd/odd-2/status?value=ASLEEP"))
    yield put("apps/absent/absent-1/status?value=UP")
    yield delete("apps/absent/absent-1/status")
    for spelling in ("overriddenStatus", "overriddenstatus"):
        members: dict[str, Any] = {spelling: "OUT_OF_SERVICE"}
        yield from life(register("override-registered", spelling + "-1", **members), spelling + "-1")


def metadata() -> Iterator[Request]:
    """Keys and values that XML must escape, and values that are no texts."""
    instance = "apps/labels/labels-1"
    yield register("labels", "labels-1", metadata={"zone": "a", "a_b": "<&>", "empty": "", "größe": "groß"})
    yield from read(instance)
    yield put(f"{instance}/metadata?zone=b&added=a%20b")
    yield from read(instance, "apps/delta")
    yield put("apps/labels/absent/metadata?zone=b")
    yield register("labels", "labels-1", metadata={"number": 1, "flag": True})
    yield from read(instance)
    yield register("labels", "labels-1", metadata={"@class": "java.util.Collections$EmptyMap"})
    yield from read(instance)


def vips() -> Iterator[Request]:
    """A lookup by address crosses applications, and keeps the secure addresses apart."""
    yield register("vip-one", "vip-one-1", vipAddress="shop,till", secureVipAddress="safe")
    yield register("vip-one", "vip-one-2", vipAddress="shop", status="DOWN")
    yield register("vip-two", "vip-two-1", vipAddress="till", secureVipAddress="vip-two")
    yield from read("vips/shop", "vips/till", "vips/safe", "svips/safe", "svips/shop", "svips/vip-two", "vips/none")
    yield from read("vips/vip-one")


def odd_requests() -> Iterator[Request]:
    """Values at the limits, and members and parameters that are missing or unknown."""
    day = {"renewalIntervalInSecs": 30, "durationInSecs": 86_400}
    yield from life(register("day", "day-1", leaseInfo=day), "day-1")
    yield from taken_by_one("lease-limit", register("long", "long-1", leaseInfo={"durationInSecs": 86_401}), "long-1")
    yield from life(register("ipv6", "ipv6-1", hostName="::1", ipAddr="::1"), "ipv6-1")
    only_scoped = register("scope", "scope-1", hostName="fe80::1%eth0", ipAddr="fe80::1%eth0")
    yield from taken_by_one("no-url", only_scoped, "scope-1")
    yield from life(register("scope-ip", "scope-ip-1", ipAddr="fe80::1%eth0"), "scope-ip-1")
    yield from life(register("member", "member-1", colour="red"), "member-1")
    yield from life(register("member-object", "member-2", colour={"red": [1]}), "member-2")
    yield from life(register("group", "group-1", appGroupName="shop"), "group-1")
    for member in ("hostName", "ipAddr", "dataCenterInfo"):
        missing: dict[str, Any] = {member: None}
        yield register("incomplete", "incomplete-1", **missing)
    yield Request("POST", "apps/other", register("incomplete", "incomplete-1").body)
    yield Request("POST", "apps/incomplete", "{")
    yield register("parameter", "parameter-1")
    yield put("apps/parameter/parameter-1?colour=red")
    yield put("apps/parameter/parameter-1?overriddenstatus=OUT_OF_SERVICE&status=DOWN")
    yield from read("apps/parameter?colour=red", "apps/?colour=red", "apps/?regions=eu", "instances/absent")
    yield register("minute", "minute-1", leaseInfo={"durationInSecs": 60})
    yield from differing("renewal-interval", *read("apps/minute"))
    yield delete("apps/minute/minute-1")


SEQUENCES = (
    spring,
    fargo,
    kratos,
    eureka_js_client,
    ids,
    overrides,
    odd_requests,
    metadata,
    vips,
    delta_within_an_application,
    delta_between_applications,
)
