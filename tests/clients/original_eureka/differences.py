"""Turns the original's answers into those that Rollcall must give. Any difference without a rule here is a fault.

Rules change only the original's answers. Where no exact value can be known, a rule leaves a pattern, which the JSON
of Rollcall's value must match.
"""

import copy
import re
from collections.abc import Callable

from .answers import JSON, XML, Answer
from .sequences import CHANGED_MS, OWN_DATA_CENTER, Request

Rule = Callable[[Request, Answer], None]

_TIME = re.compile(r'"\d{13}"')
_LEASE_TIMES = ("registrationTimestamp", "lastRenewalTimestamp", "evictionTimestamp", "serviceUpTimestamp")


def _both_spellings(_: Request, answer: Answer) -> None:
    """JSON has `overriddenstatus` too, as Rollcall's releases have."""
    for instance in answer.instances(JSON):
        instance["overriddenstatus"] = instance["overriddenStatus"]


def _status_in_xml(_: Request, answer: Answer) -> None:
    """XML has the same status as JSON. The original's XML can say `DOWN` for `OUT_OF_SERVICE` and `UNKNOWN`."""
    for in_json, in_xml in zip(answer.instances(JSON), answer.instances(XML), strict=True):
        in_xml["status"] = in_json["status"]


def _id_is_shown(_: Request, answer: Answer) -> None:
    """An instance that has registered without `instanceId` has its ID there."""
    for instance in answer.instances():
        id_at_amazon = instance["dataCenterInfo"].get("metadata", {}).get("instance-id")
        instance["instanceId"] = instance.get("instanceId") or id_at_amazon or instance["hostName"]


def _no_classes(_: Request, answer: Answer) -> None:
    """The data centre is always `MyOwn`, and metadata has no `@class`, because clients would load these classes."""
    for media_type, empty in ((JSON, {}), (XML, "")):
        for instance in answer.instances(media_type):
            instance["dataCenterInfo"] = OWN_DATA_CENTER
            instance["metadata"] = {key: it for key, it in instance["metadata"].items() if key != "@class"} or empty


def _underscore_in_xml(_: Request, answer: Answer) -> None:
    """A key of the metadata is the same in XML. The original doubles each `_`."""
    for instance in answer.instances(XML):
        if instance["metadata"]:
            instance["metadata"] = {key.replace("__", "_"): it for key, it in instance["metadata"].items()}


def _as_registered(_: Request, answer: Answer) -> None:
    """The original puts `appGroupName` into capitals, and leaves out `sid` if it is `na`."""
    for instance in answer.instances():
        if "appGroupName" in instance:
            instance["appGroupName"] = instance["appGroupName"].lower()
        if instance["app"] == "SPRING":
            instance["sid"] = "na"


def _timestamps(_: Request, answer: Answer) -> None:
    """`leaseInfo` has no timestamps. The other two are the client's, or else the time of the registration."""
    for instance in answer.instances():
        for name in _LEASE_TIMES:
            del instance["leaseInfo"][name]
        if int(instance["lastDirtyTimestamp"]) > CHANGED_MS + 1_000:
            instance["lastDirtyTimestamp"] = _TIME
        instance["lastUpdatedTimestamp"] = str(CHANGED_MS) if instance["app"] == "SPRING" else _TIME


def _action_type(request: Request, answer: Answer) -> None:
    """`MODIFIED` stands for any change, and only in the delta. The original says it of overrides, in all answers."""
    for instance in answer.instances():
        if instance["actionType"] != "DELETED":
            is_delta = request.path == "apps/delta"
            instance["actionType"] = re.compile('"ADDED"|"MODIFIED"') if is_delta else "ADDED"


def _version(_: Request, answer: Answer) -> None:
    """`versions__delta` is the revision of the registry."""
    for listed in answer.lists():
        listed["versions__delta"] = re.compile(r'"\d+"')


def _applications_by_name(_: Request, answer: Answer) -> None:
    """The delta has the applications in the order of their names, not in that of their first change."""
    for listed in answer.lists():
        listed["application"].sort(key=lambda application: application["name"])


def _deleted_last(_: Request, answer: Answer) -> None:
    """Deleted instances come last in their application, or else Spring's client may have to fetch the whole list.

    One whose address another entry has taken comes first, because `eureka-js-client` knows instances by address.
    """
    for listed in answer.lists():
        for application in listed["application"]:
            present = [it for it in application["instance"] if it["actionType"] != "DELETED"]
            deleted = [it for it in application["instance"] if it["actionType"] == "DELETED"]
            taken_addresses = [(it["hostName"], it["port"]["$"]) for it in present]
            replaced = [it for it in deleted if (it["hostName"], it["port"]["$"]) in taken_addresses]
            application["instance"] = [*replaced, *present, *(it for it in deleted if it not in replaced)]


def _statuses(replacements: dict[int, int]) -> Rule:
    def rule(_: Request, answer: Answer) -> None:
        answer.status = replacements.get(answer.status, answer.status)

    return rule


def _instance_is(status: str) -> Rule:
    """The instance has this status, and so it can renew its lease."""

    def rule(request: Request, answer: Answer) -> None:
        if request.method == "PUT":
            answer.status = 200
        for instance in answer.instances():
            instance["status"] = status

    return rule


def _override_is_stored(_: Request, answer: Answer) -> None:
    for instance in answer.instances():
        instance.update({name: "UP" for name in ("overriddenStatus", "overriddenstatus") if name in instance})


def _renewal_interval(_: Request, answer: Answer) -> None:
    for instance in answer.instances():
        duration_s = instance["leaseInfo"]["durationInSecs"]
        instance["leaseInfo"]["renewalIntervalInSecs"] = type(duration_s)(int(duration_s) // 3)


def _found_in_any_case(_: Request, answer: Answer) -> None:
    """The sequence compares the instance itself in another lookup."""
    for listed in answer.lists():
        listed["apps__hashcode"] = "UP_1_"
        listed["application"] = re.compile(r'\[.*"name": "KRATOS".*\]')


_REFUSED = _statuses({204: 400, 200: 404})

# These apply to every answer, in this order.
_GENERAL: dict[str, Rule] = {
    "both-spellings": _both_spellings,
    "status-in-xml": _status_in_xml,
    "id-is-shown": _id_is_shown,
    "no-classes": _no_classes,
    "underscore-in-xml": _underscore_in_xml,
    "as-registered": _as_registered,
    "timestamps": _timestamps,
    "action-type": _action_type,
    "version": _version,
    "applications-by-name": _applications_by_name,
    "deleted-last": _deleted_last,
}

# These apply to the requests that bear their name.
_SPECIAL: dict[str, Rule] = {
    # Rollcall takes a bare number as a port, and a data centre without a class or with any metadata.
    "lenient": _statuses({400: 204, 404: 200}),
    # By default, a lease lasts a day at most.
    "lease-limit": _REFUSED,
    # Either `hostName` or `ipAddr` must be fit for a URL, and an IPv6 address with a scope is not.
    "no-url": _REFUSED,
    # The original takes an unknown status in a registration for `UNKNOWN`, and fails at one in an override.
    "odd-status": _statuses({204: 400, 200: 404, 500: 400}),
    # After `DELETE …/status` without a value, the instance has its registered status, not `UNKNOWN`.
    "override-ends-at-once": _instance_is("UP"),
    # An override with the present status is stored.
    "override-is-stored": _override_is_stored,
    # A registration can change `UP` to `OUT_OF_SERVICE`.
    "registered-status-counts": _instance_is("OUT_OF_SERVICE"),
    # An instance can renew its lease while it is `UNKNOWN`.
    "unknown-renews": _statuses({404: 200}),
    # Without `renewalIntervalInSecs`, answers have a third of the lease there, not 30 s.
    "renewal-interval": _renewal_interval,
    # A VIP address that is the application's name is found in any case, as that name is.
    "vip-in-any-case": _found_in_any_case,
}

NAMES = _GENERAL.keys() | _SPECIAL.keys()


def expected_answer(request: Request, original: Answer, seen: set[str]) -> Answer:
    """Adds the names of the rules that have changed something to `seen`."""
    rules = dict(_GENERAL)
    if request.difference:
        rules[request.difference] = _SPECIAL[request.difference]
    expected = copy.deepcopy(original)
    for name, rule in rules.items():
        before = copy.deepcopy(expected)
        rule(request, expected)
        if expected != before:
            seen.add(name)
    return expected
