"""An operator finds a busy client on the page of another server, and acts on it."""

import re
import threading
from pathlib import Path

import pytest
from playwright.sync_api import Browser, expect

from tests.waiting import wait_until
from tests.web.browsers import WebUiServer, confirm, open_page
from zkstore.client import connect_blocking
from zkstore.model.acl import ALL, Acl
from zkstore.testing.servers.ensemble import Ensemble

pytestmark = pytest.mark.heavy

HOT = "/closed/<b>hot"


def test_a_client_of_another_server_is_found_limited_and_ended(browser: Browser, tmp_path: Path) -> None:
    with Ensemble(3, tmp_path / "three", admin_port=0) as ensemble:
        here, there = ensemble.followers()
        link = (here.data_dir / "owner-link").read_text().strip()
        page = open_page(browser, link)
        expect(page.get_by_role("heading", name="Overview")).to_be_visible()
        clients = page.get_by_role("region", name="Busiest clients")
        with connect_blocking(there.address, auth=[("digest", b"bob:secret")]) as client:
            for path in ("/closed", HOT):
                client.create(path, acl=[Acl(ALL, "auth", "")])
            client.create("/worker", ephemeral=True)
            session, is_found = f"{client.session_id:#x}", threading.Event()

            def read() -> None:
                while not is_found.wait(0.005):
                    client.get(HOT)

            reader = threading.Thread(target=read)
            reader.start()
            try:
                expect(clients.get_by_role("row", name=f"getData {HOT}")).to_contain_text("digest:bob")
                stranger = open_page(browser, page.url, is_owner=False)
                expect(stranger.get_by_role("region", name="Busiest clients").get_by_role("link")).not_to_have_count(0)
                expect(stranger.get_by_text("ACLs hide paths from you")).to_be_visible()
                assert not re.search(r"\bhot|bob", stranger.content())
                stranger.close()
            finally:
                is_found.set()
                reader.join()

            page.get_by_role("link", name="Sessions", exact=True).click()
            page.get_by_role("searchbox", name="Filter").fill("bob")
            expect(page.locator(".sessions tbody tr")).to_contain_text([session])
            page.get_by_title(f"Limit the rate of {session}").click()
            page.get_by_label("Requests per second").fill("7")
            confirm(page, "Limit")
            limits = page.get_by_role("region", name="Limits")
            expect(limits.get_by_role("row", name=session)).to_contain_text("7 requests/s")
            expect(page.locator(".part:has(.sessions) ~ .part").get_by_role("region", name="Limits")).to_be_visible()
            page.set_viewport_size({"width": 390, "height": 800})
            expect(page.get_by_title(f"End session {session}")).to_be_in_viewport(ratio=0.99)
            page.set_viewport_size({"width": 1280, "height": 800})
            limits.get_by_role("button", name="Lift").click()
            confirm(page, "Lift")
            expect(limits).to_have_count(0)
            page.get_by_title(f"End session {session}").click()
            confirm(page, "End the session")
            with connect_blocking(here.address) as other:
                wait_until(lambda: other.exists("/worker") is None)

        with connect_blocking(there.address) as client:
            page.get_by_role("searchbox", name="Filter").fill(f"{client.session_id:#x}")
            page.get_by_title(f"Refuse the address of {client.session_id:#x}").click()
            confirm(page, "Refuse")
            wait_until(lambda: there.run(lambda it: it.replica.stats.connections_refused and not it.replica.by_session))
            limits.get_by_role("button", name="Lift").click()
            confirm(page, "Lift")
            wait_until(lambda: there.run(lambda it: len(it.replica.by_session)))

        there.crash()
        page.get_by_role("link", name="Overview").click()
        expect(page.get_by_text("2 of 3 servers")).to_be_visible()
        expect(page.get_by_role("region", name="Faults")).to_contain_text("Start it.")


def test_a_client_that_causes_nearly_all_of_a_light_load_is_named_calmly(browser: Browser, server: WebUiServer) -> None:
    page = open_page(browser, server.address)
    real = page.request.get(f"{server.address}api/overview").json()
    for requests, work_ms, notices in ((400, 9.8, 1), (400, 5, 0), (3, 9.8, 0)):
        row = {
            "kind": "session",
            "session": "0x1",
            "address": "a:1",
            "requests": requests,
            "work_ms": work_ms,
            "bytes": 0,
        }
        load = real["load"] | {
            "clients": [row],
            "minutes": [],
            "standout": None,
            "total": real["load"]["total"] | {"work_ms": 10},
        }
        page.route("**/api/overview", lambda route, _, load=load: route.fulfill(json=real | {"load": load}))
        page.reload()
        expect(page.get_by_role("region", name="Busiest clients")).to_contain_text("a:1")
        assert (
            page.locator(".notice:not(.standout) strong").all_inner_texts() == ["a:1 causes 98% of the load"] * notices
        )
