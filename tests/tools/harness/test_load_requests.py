"""The bytes of a load: requests against known vectors, and the requests of plain loads."""

from collections import Counter

import pytest

from tools.harness.load_requests import (
    CLOSE_SESSION,
    EXISTS,
    GET_DATA,
    SET_DATA,
    Nodes,
    connect_request,
    create_request,
    plain_requests,
    read_request,
    request,
    set_request,
)


def test_a_connect_request_asks_for_a_new_session() -> None:
    assert connect_request() == bytes.fromhex(
        "0000002d 00000000 0000000000000000 00007530 0000000000000000 00000010" + "00" * 17
    )


def test_a_create_has_the_open_acl() -> None:
    assert create_request(2, b"/a", b"x") == bytes.fromhex(
        "00000032 00000002 00000001 00000002 2f61 00000001 78 00000001 0000001f"
        "00000005 776f726c64 00000006 616e796f6e65 00000000"
    )


def test_a_read_sets_no_watch() -> None:
    assert read_request(1, EXISTS, b"/a") == bytes.fromhex("0000000f 00000001 00000003 00000002 2f61 00")


def test_a_read_can_set_a_watch() -> None:
    assert read_request(1, EXISTS, b"/a", watch=True) == read_request(1, EXISTS, b"/a")[:-1] + b"\1"


def test_a_listing_may_have_any_number_of_children() -> None:
    nodes = Nodes(50, listed=1000)
    assert nodes.listed_path(999) == nodes.listing + b"/c000999"
    assert nodes.listing != Nodes(50).listing
    assert nodes.listing in plain_requests("children", nodes, 10)[0]


def test_a_set_takes_any_version() -> None:
    assert set_request(7, b"/a", b"yz") == bytes.fromhex(
        "00000018 00000007 00000005 00000002 2f61 00000002 797a ffffffff"
    )


def test_a_close_session_has_no_body() -> None:
    assert request(3, CLOSE_SESSION) == bytes.fromhex("00000008 00000003 fffffff5")


def test_spread_znodes_are_below_their_ancestors() -> None:
    nodes = Nodes(100, 7)
    ancestors = list(nodes.ancestors())
    assert len(ancestors) == 8
    assert {nodes.path(number).rpartition(b"/")[0] for number in range(100)} == set(ancestors[1:])


def test_a_mix_reads_nine_times_for_one_write() -> None:
    opcodes = Counter(frame[11] for frame in plain_requests("mix90", Nodes(100_000), 10))
    assert 850 < opcodes[SET_DATA] < 1150
    assert opcodes[GET_DATA] + opcodes[SET_DATA] == 10_000


@pytest.mark.parametrize(("mode", "opcode"), [("get", 4), ("set", 5), ("create", 1), ("exists", 3), ("children", 12)])
def test_a_plain_load_has_requests_of_one_kind(mode: str, opcode: int) -> None:
    assert {frame[11] for frame in plain_requests(mode, Nodes(50), 10)} == {opcode}
