"""Deploys, services that die, and the maintenance of hosts."""

import re
import uuid

from playwright.sync_api import Page, expect
from runner import main, scenario
from steps import (
    MARKUP,
    call,
    check_accessibility,
    heading,
    open_view,
    region,
    register,
    row,
    rows,
    show,
    show_instance,
)
from workloads import serve

CALM = "Nothing needs attention"
KEEP_HEADLINES = """() => {
    window.headlines = new Set();
    const keep = () => headlines.add(document.querySelector("h1").textContent);
    new MutationObserver(keep).observe(document, { subtree: true, childList: true, characterData: true });
}"""


def report(id: str, status: str, metadata: dict[str, str]) -> None:
    call("POST", f"/api/services/{id}/heartbeat", {"status": status, "metadata": metadata})


def crash(id: str, cause: str) -> None:
    report(id, "error", {"rollcall-crashed": cause})
    call("DELETE", f"/api/services/{id}")


def press(page: Page, button: str, action: str) -> None:
    page.get_by_role("button", name=button, exact=True).click()
    page.get_by_role("dialog").get_by_role("button", name=action, exact=True).click()
    expect(page.get_by_role("dialog")).to_have_count(0)


@scenario
def rolling_deploy_raises_nothing(page: Page) -> None:
    register("web-1", "web")
    show(page)
    heading(page, CALM)
    page.evaluate(KEEP_HEADLINES)
    changes = region(page, "Changes")
    statuses = {"/health": 503}
    url = serve(statuses)
    register("web-2", "web", url=url, checks=[{"id": "ready", "path": "/health", "interval_ms": 1000}])
    expect(changes).to_contain_text("HTTP code 503")
    statuses.clear()
    expect(changes).to_contain_text(f"web at {url.removeprefix('http://')} starting → active")
    report("web-1", "degraded", {"rollcall-stopping": "true"})
    expect(changes).to_contain_text("web at 10.0.0.7:9000 active → stopping")
    call("DELETE", "/api/services/web-1")
    expect(changes).to_contain_text("web at 10.0.0.7:9000 deregistered")
    assert page.evaluate("[...headlines]") == [CALM]
    open_view(page, "Changes")
    expect(rows(page, "Changes").last).to_contain_text(re.compile("9000web-1registered"))
    expect(rows(page, "Changes").locator(".error, .degraded")).to_have_count(0)
    show_instance(page, "web-2")
    expect(rows(page, "Checks")).to_contain_text(f"{url}/health")
    assert not any(minute["problems"] for minute in call("GET", "/api/changes/minutes")["minutes"])


@scenario
def dead_service_comes_first(page: Page) -> None:
    show(page)
    register("archive-1", "archive")
    register("archive-2", "archive", "error")
    for id in ("mailer-1", "mailer-2"):
        register(id, "mailer", ttl_ms=1000)
    down = re.compile(r"mailer.*down.*expire|mailer.*expire.*down")
    expect(rows(page, "Needs attention")).to_have_text([down, re.compile("^archive")])
    heading(page, "2 things need attention")
    expect(page.get_by_role("main")).to_contain_text("1 service is down. 1 of 3 services are healthy.")
    check_accessibility(page)
    open_view(page, "Alerts")
    problems = region(page, "Current problems").get_by_role("listitem")
    expect(problems.first).to_contain_text(down)
    expect(problems).to_have_count(4)
    expect(page.get_by_role("link", name="Alerts", exact=True)).to_have_text("Alerts4")
    check_accessibility(page)
    open_view(page, "Services")
    expect(rows(page, "Services").first).to_contain_text(down)
    check_accessibility(page)
    page.get_by_role("link", name="mailer", exact=True).click()
    expect(region(page, "History")).to_contain_text("mailer at 10.0.0.7:9000 expired")
    expect(page.get_by_role("main")).to_contain_text("Down since")
    check_accessibility(page)
    call("DELETE", "/api/services/archive-2")


@scenario
def return_under_a_new_id_ends_it(page: Page) -> None:
    show(page)
    heading(page, "1 thing needs attention")
    register("mailer-3", "mailer")
    heading(page, CALM)
    expect(page.get_by_role("main")).to_contain_text("3 of 3 services are healthy.")


@scenario
def down_service_with_an_instance_counts_once(page: Page) -> None:
    report("mailer-3", "error", {"rollcall-reason": "disk full"})
    expect(page.get_by_role("main")).to_contain_text("1 service is down. 2 of 3 services are healthy.")
    expect(rows(page, "Needs attention")).to_have_text([re.compile("^mailer.*disk full")])
    report("mailer-3", "active", {})
    heading(page, CALM)


@scenario
def crash_has_its_cause_until_it_is_dismissed(page: Page) -> None:
    crash("mailer-3", "exit code 1")
    crash("archive-1", MARKUP)
    expect(rows(page, "Needs attention")).to_contain_text([MARKUP, "crashed: exit code 1"])
    press(page, "Dismiss mailer", "Dismiss")
    heading(page, "1 thing needs attention")
    call("DELETE", "/api/down/archive")
    heading(page, CALM)
    open_view(page, "Changes")
    expect(row(page, "Changes", "mailer-3").first.locator(".error")).to_have_text("crashed")
    expect(show_instance(page, "mailer-3")).to_contain_text("because its program crashed: exit code 1.")


@scenario
def refusal_does_not_mean_that_all_is_well(page: Page) -> None:
    page.route("**/api/down", lambda route: route.fulfill(status=429, json={"code": "rate_limited"}))
    show(page)
    heading(page, "1 thing needs attention")
    expect(page.get_by_role("main")).to_contain_text("It is unknown how many services are healthy.")
    page.unroute_all()


@scenario
def maintenance_of_a_host_outlasts_a_restart(page: Page) -> None:
    id = str(uuid.uuid4())
    register(id, "cache", url="http://10.0.0.8:6379")
    show_instance(page, id)
    page.get_by_role("button", name="Start maintenance").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("This id looks generated.")
    dialog.get_by_label("Applies to").select_option(label="Host 10.0.0.8")
    dialog.get_by_label("Reason").fill("new kernel")
    dialog.get_by_role("button", name="Start maintenance").click()
    expect(dialog.get_by_role("alert")).to_contain_text("cache")
    dialog.get_by_role("checkbox").check()
    check_accessibility(page)
    dialog.get_by_role("button", name="Start maintenance").click()
    expect(dialog).to_have_count(0)
    call("DELETE", f"/api/services/{id}")
    register("cache-2", "cache", url="http://10.0.0.8:6379")
    expect(show_instance(page, "cache-2")).to_contain_text("maintenance for host 10.0.0.8: “new kernel”")
    expect(page.get_by_role("button", name="End maintenance")).to_have_text("End maintenance for host 10.0.0.8")
    page.get_by_role("link", name="10.0.0.8:6379").click()
    expect(rows(page, "Instances")).to_have_text([re.compile("^cache10.0.0.8:6379cache-2")])
    check_accessibility(page)
    open_view(page, "Overview")
    expect(row(page, "Needs attention", "cache")).to_contain_text("has no instance in service")
    check_accessibility(page)
    press(page, "End maintenance for host 10.0.0.8", "End maintenance")
    heading(page, CALM)


@scenario
def changes_are_found_by_time(page: Page) -> None:
    expired = call("GET", "/api/changes?id=mailer-1")["changes"][0]["timestamp"]
    show(page, f"?view=changes&until={expired}")
    expect(row(page, "Changes", "web-1").first).to_be_visible()
    expect(row(page, "Changes", "cache-2")).to_have_count(0)
    check_accessibility(page)
    page.get_by_label("Until").fill("")
    expect(row(page, "Changes", "cache-2").first).to_be_visible()
    page.get_by_label("Since").fill("2999-06-15T22:00")
    page.reload()
    expect(page.get_by_text("No changes match since")).to_be_visible()
    expect(page.get_by_label("Since")).to_have_value("2999-06-15T22:00")


if __name__ == "__main__":
    main()
