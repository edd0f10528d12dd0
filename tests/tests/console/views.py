"""Access, sources and the history, for an administrator and for a reader."""

import re

from playwright.sync_api import Page, expect
from runner import main, scenario
from steps import (
    MARKUP,
    TOKEN,
    call,
    check_accessibility,
    enter_token,
    open_view,
    region,
    register,
    row,
    rows,
    show,
    show_instance,
    signed_out,
)
from workloads import serve


def lock(source: str, state: object, status: str = "active") -> None:
    register(f"rollcall-sync:{source}:rollcall", "rollcall-sync", status, metadata={"host": "db-1", "state": state})


def copy(source: str, id: str, reason: object = "") -> None:
    register(id, "web", metadata={"rollcall-copied-from": source, "rollcall-reason": reason})


@scenario
def access_has_issuers_rules_and_the_mode(page: Page) -> None:
    show(page, "?view=access")
    enter_token(page, TOKEN)
    expect(region(page, "Issuers")).to_contain_text("There is no issuer")
    expect(region(page, "Access mode")).to_contain_text("Strict.")
    url = serve({"/keys": 500})
    call("PUT", "/api/issuers/sso", {"url": url, "jwks_url": f"{url}/keys"})
    rule = {"issuer": "sso", "audience": "rollcall", "tenant": "shop", "role": "agent", "services": ["cart*"]}
    call("PUT", "/api/binding-rules/teams", rule | {"match": {"sub": MARKUP}})
    call("PUT", "/api/access", {"mode": "open"})
    show(page, "?view=access")
    expect(rows(page, "Issuers")).to_contain_text(f"From {url}/keysnot fetched")
    expect(rows(page, "Binding rules").get_by_role("cell")).to_have_text(
        [f"Tokens of sso for rollcallsub matches {MARKUP}", "agent in the tenant shopservices: cart*"]
    )
    expect(region(page, "Access mode")).to_contain_text("Open.")
    check_accessibility(page)


@scenario
def history_is_in_sentences(page: Page) -> None:
    register("ocr-1", "ocr", version="1", tags=["old"], metadata={"limits": {"pages": 1}})
    register("ocr-1", "ocr", version="2", tags=["new"], metadata={"limits": {"pages": 2}})
    call("POST", "/api/services/ocr-1/heartbeat", {"status": "offline"})
    call("DELETE", "/api/services/ocr-1")
    expect(show_instance(page, "ocr-1")).to_contain_text("because a client deregistered it")
    changed = "The metadata “limits” changed; the tags gained “new”, and lost “old”; the version changed from 1 to 2"
    expect(region(page, "History").get_by_role("listitem")).to_contain_text(
        ["Deregisteredby token:", "because the instance reports offline", changed, "Registered"]
    )
    check_accessibility(page)


@scenario
def history_has_the_status_that_a_registration_sets(page: Page) -> None:
    name = "w" * 120
    register("scan-1", name, version="1", metadata={"a": "x"})
    register("scan-1", name, "error", version="2", ttl_ms=5_400_000, metadata=dict.fromkeys("abcde", ""))
    show_instance(page, "scan-1")
    latest = region(page, "History").get_by_role("listitem").first
    expect(latest).to_contain_text("from active to errorbecause the instance reports error")
    expect(latest).to_contain_text(re.compile("“a” changed from x to “”.* to 90 min; the version changed"))
    check_accessibility(page)
    open_view(page, "Changes")
    expect(row(page, "Changes", "scan-1").first).to_contain_text("active → error")
    call("DELETE", "/api/services/scan-1")


@scenario
def copy_from_another_cluster_does_not_speak_for_itself(page: Page) -> None:
    reason = "async (service) => (await import('./pages/common.js')).reason(service)"
    assert page.evaluate(reason, {"status": "error", "origin": "west"}) == "the cluster west reports error"


@scenario
def sources_come_worst_first_whatever_their_metadata(page: Page) -> None:
    open_view(page, "Sources")
    expect(page.get_by_text("There is no source.")).to_be_visible()
    element = {"tag": "img", "props": {}, "children": []}
    lock("docker:odd", {"failure": element, "selection": element, "skipped": [None, {"what": element}]})
    lock("kubernetes:shop", {"failure": f"403 {MARKUP} {'z' * 380}", "selection": "all namespaces"}, "error")
    copy("kubernetes:shop", "web-1", element)
    copy(f"files:a, {MARKUP}", "web-2")
    copy("files:b", "web-3")
    show(page, "?view=sources")
    expect(rows(page, "Sources")).to_contain_text(
        [f"blind403 {MARKUP}", re.compile("^files:a, .*stopped.*1 copy.*at most"), "files:bstopped", "ok0 copies"]
    )
    expect(page.locator("main img")).to_have_count(0)
    check_accessibility(page)
    show(page)
    expect(row(page, "Needs attention", "Source kubernetes:shop")).to_contain_text("403")
    expect(rows(page, "Needs attention")).to_have_count(3)
    check_accessibility(page)


@scenario
def reader_sees_sources_but_no_rules(page: Page) -> None:
    reader = signed_out(page).new_page()
    show(reader, "?view=access")
    enter_token(reader, call("POST", "/api/tokens", {"role": "reader", "tenant": "default"})["token"])
    expect(region(reader, "Access mode")).to_contain_text("Open.")
    expect(reader.get_by_text("Only administrators of all tenants see the issuers")).to_be_visible()
    open_view(reader, "Sources")
    expect(rows(reader, "Sources")).to_have_count(4)
    show_instance(reader, "web-1")
    expect(reader.get_by_text("The source is blind")).to_be_visible()
    # A refusal does not mean that the source has stopped.
    refusal = {"code": "rate_limited", "detail": "too many reads"}
    reader.route("**/api/services/rollcall-sync*", lambda route: route.fulfill(status=429, json=refusal))
    expect(region(reader, "Source")).to_contain_text("too many reads")
    expect(reader.get_by_role("main")).not_to_contain_text("stopped")
    reader.route(re.compile(r"services\?name=rollcall-sync"), lambda route: route.fulfill(status=429, json=refusal))
    show(reader)
    expect(row(reader, "Needs attention", "Sources")).to_contain_text("Too many reads")
    reader.context.close()


@scenario
def stopped_source_is_found_among_many(page: Page) -> None:
    for number in range(110):
        lock(f"files:m{number}", {})
    copy("files:m98", "web-4")
    copy("files:m99", "web-5")
    call("DELETE", "/api/services/rollcall-sync:files:m99:rollcall")
    show(page, "?view=sources")
    expect(rows(page, "Sources").filter(has_text="stopped")).to_have_text([re.compile("^files:m99")])
    expect(page.get_by_text("Further sources may have stopped.")).to_be_visible()
    page.get_by_role("button", name="Show more").click()
    expect(rows(page, "Sources")).to_have_count(114)


if __name__ == "__main__":
    main()
