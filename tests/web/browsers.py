"""A real Chromium, driven by Playwright; skipped with a reason where there is none."""

import os
import shutil
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser, Page, expect, sync_playwright

from tests.interop.processes import ServerProcess
from tests.waiting import DEADLINE_MS, wait_until
from zkstore.control import local_servers
from zkstore.testing.ports import free_ports

_PROGRAMS = ("chromium-headless-shell", "chromium", "google-chrome")
"""The first is the same engine without the browser UI, which costs a second for each new window."""

_FLAGS = ["--disable-background-networking", "--no-first-run", "--disable-sync"]

HIDE = """(isHidden) => {
  Object.defineProperty(document, "hidden", { value: isHidden, configurable: true });
  document.dispatchEvent(new Event("visibilitychange"));
}"""
"""Simulates switching to another tab. In Playwright all tabs are visible."""

_RECORD = """selector => {
  const known = new WeakSet(), seen = [];
  new MutationObserver(() => {
    for (const element of document.querySelectorAll(selector)) {
      if (!known.has(element)) seen.push({ text: element.textContent, height: getComputedStyle(element).height });
      known.add(element);
    }
  }).observe(document.body, { subtree: true, childList: true, attributes: true });
  return seen;
}"""


@contextmanager
def chromium(*flags: str) -> Iterator[Browser]:
    """Launch Debian's Chromium, or the one that `CHROMIUM` names."""
    path = os.environ.get("CHROMIUM") or next(filter(None, map(shutil.which, _PROGRAMS)), None)
    if path is None:
        pytest.skip("there is no Chromium here; Debian's package `chromium` has it")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=path, args=[*_FLAGS, *flags])
        yield browser
        browser.close()


class WebUiServer(ServerProcess):
    """A server with its web UI, at the same address after each restart."""

    def __init__(self, data_dir: Path, *flags: str, environment: Mapping[str, str] | None = None) -> None:
        [self.http_port] = free_ports(1)
        web_ui = ("--admin-enabled", "true", "--admin-port", str(self.http_port))
        super().__init__(data_dir, *web_ui, *flags, environment=environment)

    @property
    def address(self) -> str:
        """The address of the web UI, once it has answered."""
        wait_until(lambda: self.logged("answering over HTTP"))
        return f"http://127.0.0.1:{self.http_port}/"


def open_page(browser: Browser, address: str, *, width: int = 1280, is_owner: bool = True) -> Page:
    """Open the web UI in a new profile, through the owner's link if `is_owner`. A script error fails the test."""
    # A test's proxy has a certificate of the test's own authority.
    context = browser.new_context(viewport={"width": width, "height": 800}, locale="en-GB", ignore_https_errors=True)
    page = context.new_page()
    page.set_default_timeout(DEADLINE_MS)
    page.on("pageerror", lambda error: pytest.fail(f"the page failed: {error}"))
    page.on("dialog", lambda dialog: pytest.fail(f"a script of somebody else ran: {dialog.message}"))
    # The search may make this whole process another user for a moment, which breaks a server that runs inside it.
    for server in local_servers.running() if is_owner and "?token=" not in address else ():
        if urlsplit(server.link).netloc == urlsplit(address).netloc:
            page.request.get(server.link, max_redirects=0)
    page.goto(address)
    return page


def confirm(page: Page, button: str) -> None:
    """Confirm the open dialog, and wait until it closes. Until then, the page below it ignores what is typed."""
    page.get_by_role("dialog").get_by_role("button", name=button).click()
    expect(page.locator("dialog")).to_have_count(0)


def record(page: Page, selector: str) -> Callable[[], list[dict[str, Any]]]:
    """Record the text and height of each matching element from now on, so that short-lived ones are not missed.

    The returned function waits for the first element, and returns all.
    """
    seen = page.evaluate_handle(_RECORD, selector)

    def recorded() -> list[dict[str, Any]]:
        return page.wait_for_function("seen => seen.length && seen", arg=seen, polling=50).json_value()

    return recorded
