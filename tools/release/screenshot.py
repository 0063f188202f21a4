"""Takes the README's screenshot of the web UI: python -m tools take-screenshot [FILE]

This needs Debian's `chromium`. The data is made up here, so the screenshot shows nothing private.
"""

import argparse
import json
import shutil
import sys
import tempfile
from pathlib import Path

import trio
from playwright.sync_api import sync_playwright

from zkstore.client import connect
from zkstore.server.access import owner_token
from zkstore.testing.servers import Ensemble

PICTURE = Path(__file__).parents[2] / "data/samples/page.png"
CONFIG = "/shop/config/database"
FLAGS = ["--disable-background-networking", "--disable-lcd-text"]  # Grey edges of letters compress better.
WORKERS = 12
WARM_UP_S = 240  # The charts have a bar for each minute.
PAUSE_S = 12


async def _play(ensemble: Ensemble, program: str, file: Path) -> None:
    """Run a growing shop, kill its leader and start it again, and take the screenshot meanwhile."""
    leader, followers = ensemble.leader(), ensemble.followers()
    hosts = ",".join(each.address for each in followers)
    link = owner_token.read(followers[0].data_dir / owner_token.LINK_FILE)
    async with connect(hosts) as client, trio.open_nursery() as nursery:
        await client.create(CONFIG, json.dumps({"host": "db1.shop.example", "port": 5432}).encode(), makepath=True)
        for path in ("/shop/workers", "/shop/orders"):
            await client.create(path)
        for number in range(WORKERS):
            nursery.start_soon(_work, hosts, number)
            await trio.sleep(WARM_UP_S / WORKERS)
        for step in (leader.crash, leader.start):
            await trio.to_thread.run_sync(step)
            await trio.sleep(PAUSE_S)
        await trio.to_thread.run_sync(_shoot, program, link, file)
        nursery.cancel_scope.cancel()


async def _work(hosts: str, number: int) -> None:
    async with connect(hosts, auth=[("digest", b"checkout:made-up")]) as client:
        await client.create("/shop/workers/worker-", f"10.0.0.{number}:8080".encode(), ephemeral=True, sequential=True)
        while True:
            await client.children("/shop/workers")
            await client.create("/shop/orders/order-", b"{}", sequential=True)
            await trio.sleep(0.5 + number / 10)


def _shoot(program: str, link: str, file: Path) -> None:
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=FLAGS)
        page = browser.new_page(viewport={"width": 1280, "height": 800}, color_scheme="light")
        page.goto(link)
        page.get_by_role("link", name="Servers", exact=True).click()
        page.get_by_text("caught up with").first.wait_for()
        page.screenshot(path=file)
        browser.close()


def main() -> int:
    """Take the screenshot, and return the exit code."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("file", type=Path, nargs="?", default=PICTURE)
    options = parser.parse_args()
    chromium = shutil.which("chromium") or shutil.which("chromium-headless-shell")
    if chromium is None:
        print("chromium is not installed; install Debian's package", file=sys.stderr)
        return 1
    with (
        tempfile.TemporaryDirectory() as directory,
        Ensemble(3, Path(directory), admin_port=0, tick_ms=2000, keep_connections=True) as ensemble,
    ):
        trio.run(_play, ensemble, chromium, options.file)
    print(f"{options.file}: {options.file.stat().st_size:,} bytes")
    return 0
