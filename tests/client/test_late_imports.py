"""An open client, with its open recipes, imports nothing more, because its program may be unable to by then.

An upgrade replaces the files, a busy program has no free descriptor, and another one enters a chroot.
"""

import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import zkstore.client
from tests.authority import Authority
from tests.waiting import DEADLINE_S, wait_until
from zkstore.client import connect_blocking
from zkstore.testing.ports import HeldPort
from zkstore.testing.servers import Server

ENTRY_POINTS = {"__init__.py", "client.py", "threads/client.py", "internals.py", "profile.py", "recipes/detection.py"}
"""Their lazy imports are resolved by the call that creates a client or a recipe, or that reads a file or a znode."""

IMPORTED_BY = {
    "the loop's module, or the program": {"asyncio", "logging", "socket", "ssl", "trio"},
    "the first connection": {"asyncio_loop", "trio_loop", "ping_thread"},
    "the first login": {"anyio.to_thread", "digest_md5", "gssapi", "loops", "secrets"},
    "recipes/early_imports.py": {"asyncio_body", "asyncio_hooks", "private_loop", "trio_hooks"},
    "the call that creates a setting": {"cache", "report"},
    "the first call that needs it": {"history", "record"},
    "the client itself": {"operations"},
}
"""What imports each module that another file leaves for later. An outage, a change or an error must not be first."""

BEGINNING = """
import logging, signal, sys
from contextlib import suppress
from dataclasses import dataclass
from zkstore.client import connect, connect_blocking, dial_tls
from zkstore.errors import ZkStoreError

address, *files = sys.argv[1:]
options = {"renew_session": True}
if files:
    import ssl
    context = ssl.create_default_context(cafile=files[0])
    context.load_cert_chain(files[1])
    options |= {"dial": dial_tls(context), "auth": [("sasl", b"bob:builder")]}

@dataclass
class Limits:
    threads: int = 0

class LateImports:
    def find_spec(name, path=None, target=None):
        if name not in sys.builtin_module_names:
            print("imports", name, flush=True)

signal.signal(signal.SIGINT, signal.default_int_handler)
logging.basicConfig(level=logging.DEBUG)
"""

POLLER = """
async def poll(client):
    while True:
        with suppress(ZkStoreError):
            print("sees", (await client.get("/step"))[0].decode(), client.session_id, flush=True)
            await client.get("/missing")
        await sleep(0.01)

async def main():
    async with connect(address, **options) as client:
        with suppress(ZkStoreError):
            async with RECIPE:
                sys.meta_path.insert(0, LateImports)
                await poll(client)
        await poll(client)
"""

CONTENDER = """
async def main():
    async with connect(address, **options) as client:
        lock = client.lock("/lock")
        sys.meta_path.insert(0, LateImports)
        async with lock:
            pass
"""

ENDS = {
    "asyncio": "from asyncio import run, sleep\nwith suppress(KeyboardInterrupt): run(main())",
    "trio": "from trio import run, sleep\nwith suppress(KeyboardInterrupt): run(main)",
    "threads": "from time import sleep\nwith suppress(KeyboardInterrupt): main()",
}

RECIPES = {
    "nothing": "suppress()",
    "setting": 'client.setting("/app/limits", Limits, default=Limits())',
    "cached setting": 'client.setting("/app/limits", Limits, default=Limits(), cache="cache")',
    "reporting setting": 'client.setting("/app/limits", Limits, default=Limits(), report="/hosts")',
    "mirror": 'client.mirror("/app")',
    "lock": 'client.lock("/lock")',
    "registration": 'client.register("/name", b"")',
    "service": 'client.discover("/app")',
}

CASES = [
    *(("threads", recipe, False) for recipe in RECIPES),
    *((loop, recipe, False) for loop in ("asyncio", "trio") for recipe in ("cached setting", "lock")),
    *((loop, "nothing", True) for loop in ENDS),
]

VALUES = [b'{"threads": 1}', '{"threads": 2}'.encode("utf-16"), b"{'threads': 3,}", b"{", b'{"other": 1}']


def test_each_lazy_import_of_the_client_is_known_to_happen_before_it_has_to_go_on_by_itself() -> None:
    root = Path(zkstore.client.__path__[0])
    known = set().union(*IMPORTED_BY.values())
    unknown = []
    for file in set(root.rglob("*.py")) - {root / name for name in ENTRY_POINTS}:
        for origin, name in re.findall(r"(?m)^lazy (?:from \S+\.(\w+) )?import ([\w.]+)", file.read_text()):
            if known.isdisjoint((origin, name)):
                unknown.append((str(file.relative_to(root)), name))
    assert unknown == []


def program_for(loop: str, main: str) -> str:
    text = BEGINNING + main + ENDS[loop]
    if loop == "threads":
        return re.sub("async |await ", "", text).replace("connect(", "connect_blocking(")
    text = text.replace("**options", "ping_thread=bool(files), **options")
    return text.replace("async with suppress()", "with suppress()")


@pytest.fixture
def secured(tmp_path: Path) -> Iterator[tuple[Server, list[str]]]:
    """Yield a server, and the program's arguments for TLS and SASL."""
    authority, port = Authority(tmp_path), HeldPort()
    tls = {"tls_certificate_file": authority.server_file, "tls_ca_file": authority.ca_file}
    listener = {"secure_client_host": "127.0.0.1", "secure_client_port": port.number}
    with Server(tmp_path / "data", sasl_passwords="bob=builder", **tls, **listener) as server:
        yield server, [f"localhost:{port.number}", str(authority.ca_file), str(authority.client("bob"))]


@pytest.mark.thorough
@pytest.mark.parametrize(("loop", "recipe", "is_secure"), CASES)
def test_changes_errors_an_outage_a_lost_session_and_ctrl_c_import_nothing(
    secured: tuple[Server, list[str]], tmp_path: Path, loop: str, recipe: str, is_secure: bool
) -> None:
    server, secure_arguments = secured
    arguments = secure_arguments if is_secure else [server.address]
    output = tmp_path / "output"

    def step(name: str) -> int:
        """Change what the recipes follow, wait until the program has gone on, and return its session."""
        with connect_blocking(server.address) as writer:
            for value in VALUES:
                writer.set("/app/limits", value)
            writer.set("/step", name.encode())
        return int(wait_until(lambda: re.search(rf"sees {name} (\d+)\n", output.read_text()), output.read_text)[1])

    with connect_blocking(server.address) as writer:
        writer.create("/step")
        writer.create("/app")
        writer.create("/app/limits")
    command = [sys.executable, "-c", program_for(loop, POLLER.replace("RECIPE", RECIPES[recipe])), *arguments]
    with output.open("w") as file, subprocess.Popen(command, cwd=tmp_path, stdout=file, stderr=file) as program:
        try:
            wait_until(lambda: "sees" in output.read_text(), output.read_text)
            step("changed")
            server.crash()
            server.start()
            server.expire(step("reconnected"))
            step("expired")
            program.send_signal(signal.SIGINT)
            assert program.wait(DEADLINE_S) == 0, output.read_text()
        finally:
            program.kill()
    assert re.findall("imports (.*)", output.read_text()) == []


@pytest.mark.parametrize("loop", ENDS)
def test_a_contender_that_has_waited_imports_nothing_when_it_wins(zk_server: Server, loop: str) -> None:
    text = program_for(loop, CONTENDER)
    with connect_blocking(zk_server.address) as client:
        with client.lock("/lock"):
            program = subprocess.Popen([sys.executable, "-c", text, zk_server.address], stdout=subprocess.PIPE)
            wait_until(lambda: len(client.children("/lock")) == 2)
        assert (program.communicate(timeout=DEADLINE_S)[0], program.returncode) == (b"", 0)
