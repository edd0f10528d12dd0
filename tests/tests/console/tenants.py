"""Two tenants whose instances come from `rollcall run`, as the administrators of all and of one see them."""

import re
import signal
import subprocess
import urllib.error

from fleet import Fleet
from playwright.sync_api import Page, expect
from runner import main, scenario
from steps import NODES, TOKEN, call, check_accessibility, enter_token, heading, region, row, rows, show, signed_out

CALM = "Nothing needs attention"
UUID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-")
fleet = Fleet(NODES[0][0], TOKEN)
programs: dict[str, subprocess.Popen[bytes]] = {}


def refusal(path: str, token: str) -> tuple[int, bytes]:
    try:
        call("GET", path, token=token)
    except urllib.error.HTTPError as refused:
        return refused.code, refused.read()
    raise AssertionError(f"the token may read {path}")


@scenario
def changes_name_the_service_and_its_address(page: Page) -> None:
    call("POST", "/api/tenants", {"name": "shop"})
    for tenant, name, zone in [("default", "web", "a"), ("default", "web", "b"), ("shop", "cart", "a")]:
        fleet.run(tenant, name, zone)
    programs["stock"] = fleet.run("shop", "stock", "b")
    fleet.wait_until_registered()
    show(page)
    enter_token(page, TOKEN)
    heading(page, CALM)
    changes = region(page, "Changes")
    expect(changes.get_by_role("link", name=re.compile(r"^web at 127\.0\.0\.1:\d+$"))).to_have_count(2)
    show(page, "?view=service&name=web")
    expect(rows(page, "Instances")).to_have_text([re.compile(r"^127\.0\.0\.1:\d+web-[0-9a-f]{12}")] * 2)
    expect(page.get_by_role("main")).not_to_contain_text(UUID)


@scenario
def administrator_finds_the_dead_service_of_another_tenant_on_the_first_screen(page: Page) -> None:
    programs["stock"].send_signal(signal.SIGKILL)
    for width in (1280, 390):
        page.set_viewport_size({"width": width, "height": 800})
        show(page)
        heading(page, "1 thing needs attention")
        expect(page.get_by_role("main")).to_contain_text("1 service of another tenant is down.")
        expect(row(page, "Needs attention", "stock")).to_contain_text("of the tenant shop")
        link = page.get_by_role("link", name="stock", exact=True)
        expect(link).to_be_in_viewport()
        link.click()
        expect(page.get_by_role("main")).to_contain_text("Down since")
        expect(page.locator(".where")).to_be_in_viewport()
        expect(page.locator(".where")).to_contain_text("Tenant shop")
    show(page)
    heading(page, "1 thing needs attention")
    check_accessibility(page)
    show(page, "?view=access")
    expect(rows(page, "Tenants").first).to_contain_text(re.compile("^shop.*1 service down"))


@scenario
def administrator_of_one_tenant_learns_nothing_of_it(page: Page) -> None:
    token = call("POST", "/api/tokens", {"role": "admin", "tenant": "default"})["token"]
    with signed_out(page) as context:
        own = context.new_page()
        show(own)
        enter_token(own, token)
        heading(own, CALM)
        expect(own.locator("body")).not_to_contain_text(re.compile("shop|stock"))
    code, body = refusal("/api/tenants/trouble", token)
    assert code == 403
    assert b"shop" not in body
    assert "other_tenants" not in call("DELETE", "/api/orders/drain", {"host": "127.0.0.1"}, token=token)


@scenario
def order_for_a_host_names_the_other_tenants(page: Page) -> None:
    call("PUT", "/api/orders/maintenance", {"host": "127.0.0.1", "force": True})
    fleet.command("--tenant", "shop", "drain", "--host", "127.0.0.1", "--force")
    show(page)
    page.get_by_role("button", name="End maintenance for host 127.0.0.1").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_role("button", name="End maintenance", exact=True).click()
    expect(dialog.get_by_role("listitem")).to_have_text("Tenant shop: cart")


@scenario
def drained_service_is_not_healthy(page: Page) -> None:
    show(page, "?tenant=shop")
    expect(page.get_by_role("main")).to_contain_text("0 of 2 services are healthy.")
    expect(row(page, "Needs attention", "cart")).to_contain_text("has no instance in service")


@scenario
def mistyped_tenant_gets_a_hint(page: Page) -> None:
    show(page, "?tenant=shpo")
    expect(page.get_by_role("main")).to_contain_text("This cluster has no tenant `shpo`")
    call("POST", "/api/tenants", {"name": "shpo"})
    show(page, "?tenant=shpo")
    expect(page.get_by_role("main")).to_contain_text("The tenant shpo has no instance. Is its name right?")
    fleet.stop()


if __name__ == "__main__":
    main()
