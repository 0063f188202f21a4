from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tools.harness.fake_apache import formats
from tools.harness.fake_apache.formats import NOW_MS, OPEN
from zkstore.apache import translation
from zkstore.apache.conversion import password_of
from zkstore.apache.translation import Translated, translate
from zkstore.errors import ProtocolError
from zkstore.model import txns
from zkstore.model.record import CONTAINER_OWNER, ttl_owner
from zkstore.model.txns import Txn

SESSION = 0x0100000000000001
ZXID = 0x500000003
READ = ((1, "world", "anyone"),)
ASKED = (SESSION, 1, NOW_MS)
"""A txn header's session id, cxid and time."""


def translated(kind: int, record: bytes, digest: int | None = None) -> Translated:
    return translate(formats.body(ZXID, kind, record, session_id=SESSION, digest=digest))


@pytest.mark.parametrize(
    ("kind", "record", "txn"),
    [
        (
            formats.CREATE,
            formats.create("/a", b"x", OPEN, 7),
            txns.CreateTxn(txns.CREATE, *ASKED, b"/a", b"x", None, 0),
        ),
        (
            formats.CREATE2,
            formats.create("/a", None, READ, 7, ephemeral=True),
            txns.CreateTxn(txns.CREATE, *ASKED, b"/a", None, READ, SESSION),
        ),
        (
            formats.CREATE_CONTAINER,
            formats.create_container("/a", b"", OPEN, 7),
            txns.CreateTxn(txns.CREATE, *ASKED, b"/a", b"", None, CONTAINER_OWNER),
        ),
        (
            formats.CREATE_TTL,
            formats.create_ttl("/a", b"", OPEN, 7, 5000),
            txns.CreateTxn(txns.CREATE, *ASKED, b"/a", b"", None, ttl_owner(5000)),
        ),
        (
            formats.CREATE,
            formats.create("/q-2147483648", b"", OPEN, -0x80000000),
            txns.CreateTxn(txns.CREATE_OVERFLOWING, *ASKED, b"/q-2147483648", b"", None, 0),
        ),
        (
            formats.CREATE,
            formats.create("/q0000000000", b"", OPEN, 0),
            txns.CreateTxn(txns.CREATE_OVERFLOWING, *ASKED, b"/q0000000000", b"", None, 0),
        ),
        (formats.DELETE, formats.delete("/a"), txns.DeleteTxn(txns.DELETE, *ASKED, b"/a")),
        (formats.DELETE_CONTAINER, formats.delete("/a"), txns.DeleteTxn(txns.DELETE, *ASKED, b"/a")),
        (
            formats.SET_DATA,
            formats.set_data("/", None, 4),
            txns.SetDataTxn(txns.SET_DATA, *ASKED, b"/", None, 4),
        ),
        (
            formats.RECONFIG,
            formats.set_data("/zookeeper/config", b"server.1=a", -1),
            txns.SetDataTxn(txns.SET_DATA, *ASKED, b"/zookeeper/config", b"server.1=a", -1),
        ),
        (formats.SET_ACL, formats.set_acl("/", READ, 2), txns.SetAclTxn(txns.SET_ACL, *ASKED, b"/", READ, 2)),
        (
            formats.CREATE_SESSION,
            formats.i32(30_000),
            txns.CreateSessionTxn(txns.CREATE_SESSION, *ASKED, 30_000, password_of(SESSION)),
        ),
        (
            formats.CLOSE_SESSION,
            formats.close_session(["/a", "/b"]),
            txns.CloseSessionTxn(txns.CLOSE_SESSION, *ASKED, (b"/a", b"/b")),
        ),
        (formats.ERROR, formats.i32(-110), txns.ErrorTxn(txns.ERROR, *ASKED, -110)),
        (
            formats.MULTI,
            formats.multi(
                (formats.CHECK, formats.check("/a", 1)),
                (formats.SET_DATA, formats.set_data("/a", b"x", 1)),
                (formats.DELETE, formats.delete("/b")),
            ),
            txns.MultiTxn(
                txns.MULTI,
                *ASKED,
                (
                    txns.SetDataTxn(txns.SET_DATA, *ASKED, b"/a", b"x", 1),
                    txns.DeleteTxn(txns.DELETE, *ASKED, b"/b"),
                ),
            ),
        ),
        (
            formats.MULTI,
            formats.multi(
                (formats.SET_DATA, formats.set_data("/a", b"x", 1)),
                (formats.ERROR, formats.i32(-101)),
                (formats.ERROR, formats.i32(-2)),
            ),
            txns.ErrorTxn(txns.ERROR, *ASKED, -101),
        ),
    ],
)
def test_every_txn_becomes_one_of_ours(kind: int, record: bytes, txn: Txn) -> None:
    assert translated(kind, record) == (ZXID, SESSION, 1, txn, None, True)
    assert type(translated(kind, record).txn) is type(txn)
    assert translated(kind, record, digest=77).digest == 77


def test_a_create_from_before_3_4_says_nothing_of_its_parent() -> None:
    created = translated(formats.CREATE, formats.create_old("/a", b"", OPEN))
    assert created.txn == txns.CreateTxn(txns.CREATE, *ASKED, b"/a", b"", None, 0)


@pytest.mark.parametrize("digest", [None, 77])
def test_an_older_leader_does_not_list_the_ephemerals_of_a_session(digest: int | None) -> None:
    closed = translated(formats.CLOSE_SESSION, b"", digest)
    assert closed.txn == txns.CloseSessionTxn(txns.CLOSE_SESSION, *ASKED, ())
    assert (closed.lists_paths, closed.digest) == (False, digest)


@pytest.mark.parametrize(
    ("body", "message"),
    [
        (bytes(31), "an entry of 31 bytes is shorter than its header"),
        (formats.body(ZXID, 99, b""), "type 99 is not known; a newer ZooKeeper"),
        (formats.body(ZXID, formats.MULTI, formats.multi((99, b""))), "type 99 in a multi is not known"),
        (formats.body(ZXID, formats.CHECK, b""), "txn 0x500000003 is a check outside of a multi"),
        (formats.body(ZXID, formats.SET_DATA, formats.set_data("/a", b"x", 1)[:-1]), "does not fit"),
    ],
)
def test_unsupported_txns_are_refused(body: bytes, message: str) -> None:
    with pytest.raises(ProtocolError, match=message):
        translate(body)


def outcome(translator: Callable[[bytes], Translated], body: bytes) -> Translated | str:
    try:
        return translator(body)
    except ProtocolError as error:
        return str(error)


@given(
    st.sampled_from(("/", "", "/a", "/ä/b")),
    st.none() | st.binary(max_size=20),
    st.none() | st.integers(0, (1 << 64) - 1),
    st.tuples(st.integers(28, 90), st.integers(0, 255)),
    st.integers(0, 90),
)
def test_a_plain_set_is_read_as_any_other_txn(
    path: str, data: bytes | None, digest: int | None, flipped: tuple[int, int], cut: int
) -> None:
    body = formats.body(ZXID, formats.SET_DATA, formats.set_data(path, data, 4), digest=digest)
    at, value = flipped
    for each in (body, body[:at] + bytes([value]) + body[at + 1 :], body[:cut]):
        assert outcome(translation.translate, each) == outcome(translation._translate, each)
