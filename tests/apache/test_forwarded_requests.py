"""A request that an Apache leader could not parse is never forwarded to it."""

import pytest

from zkstore.apache.forwarded_requests import REJECTED_DELETE, is_readable
from zkstore.model.acl import OPEN_ACL
from zkstore.protocol.jute import Reader
from zkstore.protocol.multi import TERMINATOR
from zkstore.protocol.opcodes import KEEPER_WRITES, WRITES, Opcode
from zkstore.protocol.records import CreateRequest, DeleteRequest, SetDataRequest

CREATE = CreateRequest(b"/a", b"data", OPEN_ACL, 0).encode()


@pytest.mark.parametrize(
    ("opcode", "body"),
    [
        (Opcode.CREATE, CREATE),
        (Opcode.SET_DATA, SetDataRequest(b"/a", None, -1).encode()),
        (Opcode.DELETE, REJECTED_DELETE),
        (Opcode.MULTI, TERMINATOR),
        (Opcode.CREATE_SESSION, bytes(20)),
        (Opcode.CLOSE_SESSION, b""),
    ],
)
def test_requests_as_clients_make_them_are_readable(opcode: int, body: bytes) -> None:
    assert is_readable(opcode, body)


@pytest.mark.parametrize("opcode", sorted(WRITES - KEEPER_WRITES - {Opcode.CLOSE_SESSION}))
def test_a_truncated_write_is_not_readable(opcode: int) -> None:
    assert not is_readable(opcode, b"")
    assert not is_readable(opcode, CREATE[:7])


def test_the_substitute_request_deletes_the_root_which_always_fails() -> None:
    assert DeleteRequest.decode(Reader(REJECTED_DELETE)) == DeleteRequest(b"/", -1)
