"""Every kind of server enforces the access table, and the manual shows that table."""

import re
import shutil
from collections.abc import Collection
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.access.callers import WHO, Caller, Target, flags
from tests.access.cases import CASES, CLIENT, HTTP, listening, markdown, surprises
from tests.authority import Authority
from tests.interop.processes import ServerProcess
from tests.offline.backup.apache_server import require_apache
from tools.harness.raw_client import RawClient
from tools.harness.servers import apache_ensemble
from zkstore import manual
from zkstore.cli.manual.layout import laid_out
from zkstore.model.acl import ALL, Acl
from zkstore.testing.ports import free_ports

pytestmark = [pytest.mark.interop, pytest.mark.thorough]

BUT_LOCAL = tuple(who for who in WHO if who != "local")
"""The local caller starts curl for each request, and has no identity to forward to a leader."""


def all_surprises(target: Target, *has: str, callers: tuple[str, ...] = WHO) -> list[str]:
    """Try every case with a closed root. With an open root, try those whose outcome depends on it."""
    cases = [case for case in CASES if case.needs in ("", *has)]
    here = [Caller.direct(who, target) for who in callers if who != "local" or shutil.which("curl")]
    found = []
    for is_open, tried in ((False, cases), (True, [case for case in cases if case.if_open])):
        target.set_root(is_open=is_open)
        found += [each for caller in here for each in surprises(caller, tried, is_root_open=is_open)]
    return found


def server_lines(count: int) -> str:
    ports = iter(free_ports(2 * count))
    return "\n".join(f"server.{n + 1}=127.0.0.1:{next(ports)}:{next(ports)}" for n in range(count))


@pytest.mark.parametrize("port", [CLIENT, HTTP])
def test_the_manual_shows_the_table(port: str) -> None:
    assert f"\n\n{markdown(port)}\n" in manual.source("access")


def test_a_made_up_password_allows_only_writes_that_the_client_port_accepts_from_anyone() -> None:
    def differs(callers: Collection[str]) -> bool:
        return ("guest" in callers) != ("stranger" in callers)

    assert [case.what for case in CASES if differs(case.may) or differs(case.if_open)] == ["write an open znode"]


def test_the_manual_page_fits_80_columns_and_keeps_its_tables() -> None:
    source = manual.source("access")
    shown = re.sub(r"\x1b\[[\d;]*m", "", laid_out(source, 80))
    assert [line for line in (source + shown).splitlines() if len(line) > 80] == []
    assert shown.count("─\n") == source.count("\n|---")


@pytest.mark.parametrize("who", [pytest.param(who, marks=[pytest.mark.thorough] * (who == "local")) for who in WHO])
def test_a_standalone_server_enforces_the_table(target: Target, who: str) -> None:
    assert all_surprises(target, "our leader", callers=(who,)) == []


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("at_follower", "at_observer"),
    [
        pytest.param(BUT_LOCAL, ("stranger", "user", "super"), id="some", marks=pytest.mark.thorough),
        pytest.param(WHO, WHO, id="all", marks=pytest.mark.long),
    ],
)
def test_three_servers_and_their_observer_enforce_the_table(
    tmp_path: Path, authority: Authority, at_follower: tuple[str, ...], at_observer: tuple[str, ...]
) -> None:
    config = tmp_path / "zoo.cfg"
    config.write_text(server_lines(4) + ":observer")
    servers = [ServerProcess(tmp_path / str(n), "--my-id", str(n), *flags(authority), str(config)) for n in range(1, 5)]
    with ExitStack() as running:
        for server in servers:
            running.callback(server.close)
            server.launch()
        for server in servers:
            server.wait_until_ready()
        by_mode = {server.ask(b"srvr").split(b"Mode: ")[1].split()[0]: server for server in servers}
        assert set(by_mode) == {b"leader", b"follower", b"observer"}
        for mode, server in by_mode.items():
            target = Target(server.port, server.data_dir, server.log_file, authority)
            # A leader decides like a standalone server; the others must forward each identity to it.
            callers = {b"leader": ("stranger", "super"), b"follower": at_follower, b"observer": at_observer}[mode]
            assert all_surprises(target, "our leader", "our ensemble", callers=callers) == [], mode


@pytest.mark.heavy
@pytest.mark.parametrize(
    "callers",
    [
        pytest.param(BUT_LOCAL, id="some", marks=pytest.mark.thorough),
        pytest.param(WHO, id="all", marks=pytest.mark.long),
    ],
)
def test_an_observer_of_an_apache_ensemble_enforces_the_table(
    tmp_path: Path, authority: Authority, callers: tuple[str, ...]
) -> None:
    require_apache()
    config = tmp_path / "zoo.cfg"
    config.write_text(server_lines(3))
    with apache_ensemble.ensemble(tmp_path) as ensemble:
        voters = ",".join(f"{host}:{port}" for host, port in ensemble.quorum_addresses)
        server = ServerProcess(tmp_path / "heir", "--my-id", "1", "--observe", voters, *flags(authority), str(config))
        with closing(server):
            server.start()
            target = Target(server.port, server.data_dir, server.log_file, authority)
            assert all_surprises(target, "Apache's leader", callers=callers) == []


@pytest.mark.parametrize(("who", "passes_root"), [("stranger", False), ("local", True)])
def test_only_a_verified_caller_counts_as_a_loopback_address(target: Target, who: str, passes_root: bool) -> None:
    target.arrange(lambda client: client.set_acl("/", (Acl(ALL, "ip", "127.0.0.1"),)))
    response = Caller.direct(who, target).post("/commands/shed_connections", {"percentage": 0}, {"Authorization": "ip"})
    assert (b"some znodes are closed to you" in response.body) == passes_root


def test_the_change_stream_hides_the_deletion_of_a_closed_znode_from_a_stranger(target: Target) -> None:
    target.set_root(is_open=True)
    target.arrange(lambda client: client.create("/open/secret", acl=(Acl(ALL, "auth", ""),)))
    with listening(Caller.direct("stranger", target), {"/open/secret": None, "/open": None}) as changed:
        assert next(changed) == "/open"
        target.arrange(lambda client: client.delete("/open/secret"))
        assert next(changed) == "/open"


def test_users_behind_a_proxy_do_not_use_up_the_connections_of_local_clients(
    tmp_path: Path, authority: Authority
) -> None:
    with closing(ServerProcess(tmp_path / "data", *flags(authority), "--connections-per-address-max", "2")) as server:
        server.start()
        target = Target(server.port, server.data_dir, server.log_file, authority)
        for _ in range(2):
            assert Caller.direct("guest", target).ask("/api/v1/storage/open", "PUT", "new").status == 200
        with RawClient(server.port) as client:
            client.handshake()
            assert client.get(b"/open") == b"new"
