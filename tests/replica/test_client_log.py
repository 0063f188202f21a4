"""The log says why a client has failed, in a few lines."""

import re

import pytest

from tests.replica.ensemble import Ensemble
from tests.replica.world import World
from zkstore.model.acl import ALL, Acl
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import SaslPacket


@pytest.mark.parametrize(("has_left", "state"), [(False, "was still open"), (True, r"ended \d+ ms ago")])
@pytest.mark.parametrize("paths_max", [1, 100], ids=["in slices", "at once"])
def test_an_expiry_is_one_line_about_its_client(has_left: bool, state: str, paths_max: int) -> None:
    world = World(close_session_ephemerals_max=paths_max)
    client = world.client("10.0.0.7", timeout_ms=6_000)
    for name in b"abcd":
        client.create(b"/%c" % name, flags=1)
    if has_left:
        client.disconnect()
    world.pass_time(8_000)
    world.run_disk()
    (line,) = world.replica.client_log.take_lines()
    assert re.fullmatch(
        rf"session {client.session_id:#x} of 10.0.0.7:\d+ expired: its timeout is 6000 ms; its last sign of life here"
        rf" was [678]000 ms ago, and its connection {state}; ephemerals deleted: 4 \(/., /., /., \.\.\.\)",
        line,
    )
    client.reconnect()
    assert f"cannot resume session {client.session_id:#x}: it has expired" in world.replica.client_log.take_lines()[0]


def test_a_reply_that_a_stalled_disk_has_delayed_is_no_sign_of_life() -> None:
    world = World()
    client = world.client(timeout_ms=6_000)
    client.send.create(b"/a", flags=1)
    world.pass_time(35_000)
    world.run_disk()
    (line,) = world.replica.client_log.take_lines()
    assert "its timeout is 6000 ms; it had been silent for that long before its last reply here, which was" in line


def test_normal_work_leaves_no_line() -> None:
    world = World()
    client = world.client(timeout_ms=6_000)
    client.delete(b"/missing")
    client.close()
    world.pass_time(70_000)
    assert (world.replica.client_log.take_lines(), world.replica.client_log.departed) == ([], {})


def test_the_leader_names_the_timeout_with_which_a_session_was_last_resumed() -> None:
    ensemble = Ensemble(1, 2, 3)
    own, other = ensemble.followers()
    client = own.client(timeout_ms=40_000)
    other.client(session_id=client.session_id, password=client.password, timeout_ms=6_000).disconnect()
    ensemble.pass_time(10_000)
    assert "expired: its timeout is 6000 ms" in "".join(ensemble.leader().replica.client_log.take_lines())


def test_the_clients_server_and_the_leader_report_an_expiry() -> None:
    ensemble = Ensemble(1, 2, 3)
    own, other = ensemble.followers()
    own.client("10.0.0.7", timeout_ms=6_000).disconnect()
    ensemble.pass_time(30_000)
    logs = ["".join(each.replica.client_log.take_lines()) for each in (own, ensemble.leader(), other)]
    assert [len(re.findall(r"10.0.0.7:\d+ expired", log)) for log in logs] == [1, 1, 0]


def test_a_storm_of_expiries_is_summed_up() -> None:
    world = World()
    for _ in range(200):
        world.client(timeout_ms=6_000).disconnect()
    world.pass_time(8_000)
    world.run_disk()
    world.pass_time(10_000)
    *named, rest = world.replica.client_log.take_lines()
    assert (len(named), rest.partition(";")[0]) == (5, "195 more sessions expired")


@pytest.mark.parametrize(("asked_ms", "gets"), [(1, "4000 ms (minSession"), (90_000, "40000 ms (maxSession")])
def test_a_changed_timeout_names_its_setting_once_for_a_host(asked_ms: int, gets: str) -> None:
    world = World()
    for _ in range(3):
        world.client(timeout_ms=asked_ms)
    (line,) = world.replica.client_log.take_lines()
    assert f"asks for a session timeout of {asked_ms} ms, and gets {gets}" in line


def test_a_refused_read_write_and_multi_name_their_cause() -> None:
    world = World(extended_types=False)
    client = world.client(timeout_ms=6_000)
    client.create(b"/closed", acl=(Acl(ALL, "ip", "10.9.9.9"),))
    client.get_data(b"/closed")
    client.set_data(b"/closed")
    client.multi(world.ops.set_data(b"/closed"))
    client.create_ttl(b"/ttl", 1000)
    *denied, switched_off = world.replica.client_log.take_lines()
    assert [line.partition(" from 127.0.0.1:")[0] for line in denied] == ["getData /closed", "setData /closed", "multi"]
    assert all("gets NoAuth" in line for line in denied)
    assert "extendedTypesEnabled" in switched_off


def test_a_refusal_says_as_whom_the_client_is_logged_in_but_not_with_which_password() -> None:
    world = World()
    client = world.client(timeout_ms=6_000)
    client.create(b"/closed", acl=(Acl(ALL, "ip", "10.9.9.9"),))
    client.multi_read(world.ops.get_data(b"/closed"))
    client.add_auth("digest", b"bob:secret")
    client.set_data(b"/closed")
    before, after = world.replica.client_log.take_lines()
    assert re.match(r"getData /closed from .*\) without a login gets NoAuth", before)
    assert re.match(r"setData /closed from .*\) as digest:bob gets NoAuth", after)


def test_a_refusal_does_not_show_a_password_that_came_without_a_user() -> None:
    world = World()
    client = world.client(timeout_ms=6_000)
    client.create(b"/closed", acl=(Acl(ALL, "ip", "10.9.9.9"),))
    client.add_auth("digest", b"secret")
    client.set_data(b"/closed")
    at_login, refusal = world.replica.client_log.take_lines()
    assert "the credential is not user:password" in at_login
    assert "as digest:(no user) gets NoAuth" in refusal
    assert "secret" not in at_login + refusal


def test_an_invalid_path_and_a_full_tree_name_their_cause() -> None:
    world = World()
    client = world.client(timeout_ms=6_000)
    client.delete(b"/zookeeper")
    world.replica.is_memory_tight = True
    world.pass_time(100)
    client.create(b"/large", bytes(500_000))
    reserved, full = world.replica.client_log.take_lines()
    assert re.match("delete /zookeeper from .* gets BadArguments: .* reserved", reserved)
    assert re.match(r"create /large from .* gets SystemError: .*zkstore\.memoryBytesMax", full)


def test_a_sasl_login_that_the_server_cannot_check_is_logged() -> None:
    world = World()
    world.client(timeout_ms=6_000).request(Opcode.SASL, SaslPacket(b"").encode())
    (line,) = world.replica.client_log.take_lines()
    assert "this server has no SASL users (java.security.auth.login.config)" in line


@pytest.mark.parametrize("made_up", ["-{}", "0x{:x}", "'name{}'"])
def test_causes_that_clients_make_up_neither_flood_the_log_nor_hide_another(made_up: str) -> None:
    world = World()
    log = world.replica.client_log
    admitted = sum(log.admits(f"frames had {made_up.format(size)} bytes", size) for size in range(1000))
    assert log.admits("connections refused: there are already 60 connections (maxClientCnxns)", "10.0.0.7")
    world.pass_time(60_000)
    assert (admitted, log.take_lines()) == (69, ["931 more frames had ... bytes"])
