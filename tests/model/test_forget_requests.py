"""Finding valid `forget` requests in a tree, and ignoring znodes that only resemble them."""

import pytest

from tests.storage.histories import History, create
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.forget_requests import (
    FORGOTTEN,
    SUPER_ACL,
    ForgetReport,
    ForgetRequest,
    decode_report,
    encode,
    encode_report,
    find_requests,
    path_of,
)
from zkstore.model.forgetting import ForgetTarget

WANTED = ForgetTarget("/äpp/db".encode(), with_subtree=True)


def history(data: bytes, acl: tuple[Acl, ...] = SUPER_ACL) -> History:
    made = History()
    made.add(create(FORGOTTEN)._replace(acl=SUPER_ACL), create(path_of("one"), data)._replace(acl=acl))
    return made


def test_a_request_is_found_with_its_author_until_it_is_carried_out() -> None:
    tree = history(encode(WANTED, "somebody at a host")).tree
    stat = tree.stat(path_of("one"))
    assert find_requests(tree) == [ForgetRequest(WANTED, "somebody at a host", stat.ctime_ms, stat.czxid, "one")]
    assert find_requests(tree, stat.czxid) == []


def test_a_znode_that_others_than_super_could_have_written_is_ignored() -> None:
    assert find_requests(history(encode(WANTED, "me"), OPEN_ACL).tree) == []


@pytest.mark.parametrize("data", [b"", b"{", b"[]", b"{}", b'{"path": "/a"}', b"\xff", b"[" * 9_000])
def test_a_malformed_request_is_ignored(data: bytes) -> None:
    assert find_requests(history(data).tree) == []


def test_a_report_is_read_as_it_was_written_and_by_older_versions() -> None:
    report = ForgetReport(3, was_there=True, still_there=("/a",), copies=("/data/broken-x",), is_alone=True)
    assert decode_report(encode_report(report)) == report
    assert decode_report(b'{"versions": 2, "news": 1}') == ForgetReport(2)
