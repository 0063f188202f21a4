"""What a raw client can learn from a real server about a znode that it may not read."""

import pytest
from kazoo.security import make_digest_acl

from tests.interop.conftest import Connect
from tests.interop.processes import ServerProcess
from tools.harness.raw_client import RawClient, request
from zkstore.model.watches import EventType, WatchKind
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import XID_AUTH, XID_NOTIFICATION, XID_SET_WATCHES, Opcode
from zkstore.protocol.records import AuthPacket, PathRequest, RemoveWatchesRequest, SetWatches, SetWatches2
from zkstore.protocol.responses import NumberResponse, WatcherEvent


@pytest.mark.parametrize("opcode", [Opcode.SET_WATCHES, Opcode.SET_WATCHES2])
def test_watches_that_are_set_again_reveal_nothing_until_a_reader_logs_in(
    lasting_server: ServerProcess, root: str, connect: Connect, opcode: Opcode
) -> None:
    owner = connect(lasting_server)
    owner.add_auth("digest", "me:mine")
    owner.ensure_path(root)
    owner.create(f"{root}/secret", acl=[make_digest_acl("me", "mine", all=True)])
    owner.create(f"{root}/secret/child")
    stat = owner.set(f"{root}/secret", b"new")
    path = f"{root}/secret".encode()
    check = request(1, Opcode.CHECK_WATCHES, RemoveWatchesRequest(path, WatchKind.DATA).encode())
    count = request(2, Opcode.GET_ALL_CHILDREN_NUMBER, PathRequest(root.encode()).encode())
    for zxid, missed in (
        (stat.pzxid - 1, [EventType.NODE_DATA_CHANGED, EventType.NODE_CHILDREN_CHANGED]),
        (stat.mzxid - 1, [EventType.NODE_DATA_CHANGED]),
        (stat.mzxid, []),
    ):
        watches = SetWatches(zxid, (path,), (), (path,))
        body = watches.encode() if opcode == Opcode.SET_WATCHES else SetWatches2(*watches, (path,), (path,)).encode()
        with RawClient(lasting_server.port) as client:
            client.handshake()
            response = client.call(request(XID_SET_WATCHES, opcode, body))
            assert (response.xid, response.code) == (XID_SET_WATCHES, 0)
            assert client.call(check).code == 0
            assert NumberResponse.decode(Reader(client.call(count).body)).number == 1

            log_in = request(XID_AUTH, Opcode.AUTH, AuthPacket(0, "digest", b"me:mine").encode())
            assert client.call(log_in + count).xid == XID_AUTH
            told = []
            while (reply := client.reply()) is not None and reply.xid == XID_NOTIFICATION:
                told.append(WatcherEvent.decode(Reader(reply.body)).type)
            assert told == missed
            assert reply is not None
            assert NumberResponse.decode(Reader(reply.body)).number == 2
