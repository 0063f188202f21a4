"""Takes the README's screenshot of the web UI: tools/picture.py [FILE]

This needs Debian's `chromium`. The data is made up here, so the screenshot shows nothing private.
"""

from __future__ import annotations

import argparse
import json
import shutil
import sys
import tempfile
from pathlib import Path

import trio
from playwright.sync_api import sync_playwright

from zkstore.client import Client, connect
from zkstore.server.access import owner_token
from zkstore.testing.servers.server import Server

PICTURE = Path(__file__).parents[2] / "data/samples/page.png"
POOLS = (20, 20, 40, 60)
HTTP_PORT = 18080


async def fill(hosts: str) -> None:
    """Create a small service's znodes, and change its configuration a few times."""
    async with connect(hosts) as client:
        for path in ("/shop", "/shop/config", "/shop/workers", "/shop/orders", "/shop/leader"):
            await client.create(path)
        for number in range(8):
            await client.create("/shop/workers/worker-", f"10.0.0.{number + 11}:8080".encode(), sequential=True)
            await client.create("/shop/orders/order-", b"{}", sequential=True)
        await client.create("/shop/config/features", b"checkout: true\nsearch:\n  engine: v2\n")
        await client.create("/shop/config/limits", b'{"orders_per_minute": 600}')
        await _change(client, "/shop/config/database")


async def _change(client: Client, path: str) -> None:
    for number, pool in enumerate(POOLS):
        value = {"host": "db1.shop.example", "port": 5432, "pool": {"min": 4, "max": pool}, "ssl": number > 0}
        data = json.dumps(value, indent=2).encode()
        await (client.set(path, data) if number else client.create(path, data))
        await trio.sleep(0.4)


def _server(directory: str) -> Server:
    return Server(Path(directory), admin_port=HTTP_PORT)


def main() -> int:
    """Take the screenshot, and return the exit code."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("file", type=Path, nargs="?", default=PICTURE)
    options = parser.parse_args()
    chromium = shutil.which("chromium")
    if chromium is None:
        print("chromium is not installed; install Debian's package", file=sys.stderr)
        return 1
    with tempfile.TemporaryDirectory() as directory, _server(directory) as server:
        trio.run(fill, server.address)
        with sync_playwright() as playwright:
            browser = playwright.chromium.launch(executable_path=chromium, args=["--disable-background-networking"])
            page = browser.new_page(viewport={"width": 1200, "height": 640}, color_scheme="light")
            page.goto(owner_token.read(server.data_dir / owner_token.LINK_FILE))
            page.goto(f"http://127.0.0.1:{HTTP_PORT}/#/tree/shop/config/database?tab=history")
            page.locator(".diff-line.new").first.wait_for()
            page.wait_for_timeout(500)
            page.screenshot(path=options.file)
            browser.close()
    print(f"{options.file}: {options.file.stat().st_size:,} bytes")
    return 0
