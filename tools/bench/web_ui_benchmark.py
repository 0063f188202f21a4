"""Measures how soon the web UI shows the tree: python -m tools bench-web-ui [--znodes 1000000] [--rounds 15]

Each round uses a running browser with an empty cache. It first opens a one-line page from a trivial server, which shows
the browser's own overhead, and then the tree. Finally, the history slider is moved one step at a time.

This needs Debian's `chromium`. Creating a million znodes takes a minute; `--home` keeps them for the next run.
"""

import argparse
import shutil
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from playwright.sync_api import Browser, Page, sync_playwright

from tools.harness import load
from tools.harness.load_requests import Nodes
from tools.harness.servers.under_test import RunningServer, scratch, zkstore
from zkstore.control import local_servers
from zkstore.testing.ports import free_ports

_PARENTS: Final = 1000
_VALUE_BYTES: Final = 100
_SLIDES: Final = 20
_WAIT_MS: Final = 60_000

_RECORD_PAINT_TIME: Final = """
window.painted = new Promise((done) => {
  const look = () => {
    if (!document.querySelector("WANTED")) return void requestAnimationFrame(look);
    const { port1, port2 } = new MessageChannel();
    port1.onmessage = () => done(performance.now());
    port2.postMessage(null);
  };
  look();
});
"""
"""The message is delivered after the frame in which the rows are painted."""

_FIRST_PAINT: Final = """
new Promise((done) => new PerformanceObserver((entries) => {
  const [painted] = entries.getEntriesByName("first-contentful-paint");
  if (painted) done(painted.startTime);
}).observe({ type: "paint", buffered: true }))
"""

_SLIDE: Final = """
async ([place]) => {
  const tree = document.querySelector(".tree .rows");
  const slider = document.querySelector("input[type=range]");
  const begin = performance.now();
  const drawn = new Promise((done) => new MutationObserver((_, all) => {
    if (tree.querySelectorAll(".tree-row .count").length) { all.disconnect(); done(); }
  }).observe(tree, { childList: true }));
  slider.value = place;
  slider.dispatchEvent(new Event("input"));
  await drawn;
  await new Promise((done) => requestAnimationFrame(() => setTimeout(done)));
  return performance.now() - begin;
}
"""


class TimedView(NamedTuple):
    """One page load: ms from the start of navigation to the first text and to the awaited element, and bytes sent."""

    first_ms: float
    whole_ms: float
    sent_bytes: int


class _BaselineHandler(BaseHTTPRequestHandler):
    """Serves a one-line page as the baseline."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        """Send the page."""
        page = b"<!doctype html><title>still</title><p>One line"
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.send_header("Content-Length", str(len(page)))
        self.end_headers()
        self.wfile.write(page)

    def log_message(self, *_: object) -> None:
        """Suppress request logging."""


@contextmanager
def baseline_server() -> Iterator[str]:
    """Run the baseline server, and yield its URL."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _BaselineHandler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def look(browser: Browser, address: str, wanted: str) -> TimedView:
    """Open `address` in a fresh browser context, and wait until the selector `wanted` is painted."""
    context = browser.new_context(viewport={"width": 1280, "height": 800})
    page = context.new_page()
    page.add_init_script(_RECORD_PAINT_TIME.replace("WANTED", wanted))
    page.goto(address, wait_until="commit")
    whole = page.evaluate("window.painted")
    first = page.evaluate(_FIRST_PAINT)
    sent = page.evaluate("performance.getEntries().reduce((sum, entry) => sum + (entry.transferSize ?? 0), 0)")
    context.close()
    return TimedView(first, whole, sent)


def slide(page: Page) -> list[float]:
    """Move the slider across the retained history, and return the time of each step in ms."""
    places = [(number * 377) % 1000 for number in range(1, _SLIDES + 1)]
    return [page.evaluate(_SLIDE, [place]) for place in places]


def measure(browser: Browser, address: str, link: str, rounds: int) -> None:
    """Measure and print a table. `link` is the owner's login link, which is needed to see history."""
    with baseline_server() as still:
        pages = {
            "a line of text": (still, "p"),
            "the tree": (address, ".tree-row .count"),
        }
        found: dict[str, list[TimedView]] = {name: [] for name in pages}
        for number in range(rounds + 1):
            for name, (place, wanted) in pages.items():
                view = look(browser, place, wanted)
                if number:  # the first round only warms up the browser
                    found[name].append(view)
    print(f"{'ms, median (best) of ' + str(rounds):30}{'first words':>16}{'whole':>16}{'KB sent':>10}")
    for name, views in found.items():
        first, whole = ([view[index] for view in views] for index in (0, 1))
        sent = median(view.sent_bytes for view in views) / 1000
        cells = (f"{median(times):.0f} ({min(times):.0f})" for times in (first, whole))
        print(f"{name:30}{''.join(f'{cell:>16}' for cell in cells)}{sent:>10.1f}")
    page = browser.new_page()
    page.goto(link)
    page.locator(".strip input").wait_for(timeout=_WAIT_MS)
    times = slide(page)
    print(f"a step of the slider: {median(times):.0f} ms, at most {max(times):.0f}")


def main(arguments: Sequence[str]) -> int:
    """Run the benchmark, and return the exit code."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--znodes", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--home", type=Path, help="a directory for the server, which is kept")
    options = parser.parse_args(arguments)
    chromium = shutil.which("chromium")
    if chromium is None:
        print("chromium is not installed; install Debian's package", file=sys.stderr)
        return 1
    with scratch(None) as work:
        port = free_ports(1)[0]
        settings = {"admin.serverPort": str(port)}
        with (
            RunningServer(zkstore(), options.home or work, settings=settings) as server,
            sync_playwright() as playwright,
        ):
            server.wait_until_serving()
            load.fill(server.address, Nodes(options.znodes, _PARENTS), _VALUE_BYTES)
            browser = playwright.chromium.launch(executable_path=chromium, args=["--disable-background-networking"])
            address = f"http://127.0.0.1:{port}/"
            link = next(each.link for each in local_servers.running() if each.link.startswith(address))
            measure(browser, address, link, options.rounds)
            browser.close()
    return 0
