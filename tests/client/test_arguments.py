"""Invalid arguments raise in the call that passes them, before any request is sent."""

from typing import Any

import pytest

from zkstore.client import OPEN_ACL, Client, arguments, connect
from zkstore.errors import BadArgumentsError, ConfigError

WRONG: dict[str, tuple[Any, str]] = {
    "text as data": (lambda client: client.create("/a", "text"), "data is bytes or None, not str; encode it"),
    "text set": (lambda client: client.set("/a", "text"), "data is bytes or None, not str; encode it"),
    "text in a transaction": (lambda client: client.transaction().set("/a", "text"), "data is bytes or None, not str"),
    "a number as data": (lambda client: client.create("/a", 5), "data is bytes or None, not int$"),
    "a path of bytes": (lambda client: client.get(b"/a"), "a path is a str, not bytes: b'/a'"),
    "no path": (lambda client: client.get(None), "a path is a str, not NoneType"),
    "a callback as watch": (lambda client: client.get("/a", watch=print), r"watch must be a Watch\(\), not"),
    "true as watch": (lambda client: client.exists("/a", watch=True), "not True"),
    "no version": (
        lambda client: client.set("/a", b"", version=None),
        "version is a whole number, such as stat.version",
    ),
    "a version as text": (lambda client: client.transaction().check("/a", version="1"), "or -1 for any; not '1'"),
    "a TTL with a fraction": (lambda client: client.create("/a", ttl_ms=1.5), "ttl_ms is a whole number"),
    "one entry as acl": (lambda client: client.create("/a", acl=OPEN_ACL[0]), r"not one entry; write acl=\[Acl"),
    "letters as perms": (lambda client: client.set_acl("/a", [("r", "world", "anyone")]), "an ACL entry looks like"),
    "a word as mode": (lambda client: client.add_watch("/a", "recursive"), "give AddWatchMode.PERSISTENT or"),
    "one path for many": (lambda client: client.children_of("/a"), "takes a list of paths"),
    "a result to retry": (lambda client: client.retry(5), "give the function and its arguments"),
    "a password as text": (lambda client: client.add_auth("digest", "u:pw"), "the credential for digest is bytes"),
}


@pytest.mark.trio
@pytest.mark.parametrize("wrong", WRONG)
async def test_a_value_of_another_type_is_refused_before_anything_is_sent(wrong: str) -> None:
    ask, complaint = WRONG[wrong]
    client: Client = connect("one:1")  # It is never entered, so a call that waited for a server would hang.

    with pytest.raises(TypeError, match=complaint):
        await ask(client)


@pytest.mark.trio
@pytest.mark.parametrize(
    ("ask", "complaint"),
    [
        (lambda client: client.set("/a", b"", version=2**31), "a version is at most 2147483647"),
        (lambda client: client.delete("/a", version=-(2**40)), "a version is at most"),
        (lambda client: client.set_acl("/a", OPEN_ACL, version=2**31), "a version is at most"),
        (lambda client: client.transaction().delete("/a", version=2**31), "a version is at most"),
        (lambda client: client.create("/a", ttl_ms=2**70), "ttl_ms is 1 to 1099511627775"),
        (lambda client: client.create("/a", ttl_ms=0), "ttl_ms is 1 to"),
        (lambda client: client.delete("/", recursive=True), "belongs to the server"),
        (lambda client: client.delete("/zookeeper/quota", recursive=True), "belongs to the server"),
    ],
)
async def test_an_invalid_value_is_refused_before_anything_is_sent(ask: Any, complaint: str) -> None:
    with pytest.raises(BadArgumentsError, match=complaint):
        await ask(connect("one:1"))


@pytest.mark.trio
async def test_a_path_with_half_a_character_is_refused_and_not_read_as_another() -> None:
    client = connect("one:1")

    with pytest.raises(BadArgumentsError):
        await client.create("/a\udcff")


@pytest.mark.parametrize(
    ("options", "complaint"),
    [
        ({"auth": [("digest", "u:secret")]}, "the credential for digest is bytes"),
        ({"auth": ("digest", b"u:secret")}, "an identity is a pair of scheme and credential"),
        ({"timeout_ms": "5000"}, "timeout_ms is a whole number of milliseconds, not '5000'"),
        ({"timeout_ms": 2.5}, "timeout_ms is a whole number of milliseconds"),
        ({"timeout_ms": -5}, "timeout_ms=-5: give 1 to"),
        ({"timeout_ms": 1 << 40}, "give 1 to 2147483647"),
        ({"servers": None}, "servers are a str, such as 'one:2181,two:2181/chroot', or a list of str, not None"),
        ({"servers": ("one", 2181)}, "servers are a str"),
        ({"connect_timeout_ms": "5"}, "connect_timeout_ms is a number of milliseconds, not '5'"),
        ({"connect_timeout_ms": -1}, "connect_timeout_ms=-1: give more than 0"),
        ({"connect_timeout_ms": float("nan")}, "connect_timeout_ms=nan: give more than 0"),
        ({"dial": "tls"}, r"for TLS write dial=dial_tls\(context\)"),
        ({"acl": "world:anyone:r"}, "acl is a tuple or list of Acl"),
    ],
    ids=str,
)
def test_connect_refuses_arguments_that_would_crash_the_session_task(options: dict[str, Any], complaint: str) -> None:
    with pytest.raises((TypeError, ConfigError), match=complaint) as refused:
        connect(**{"servers": "one:1", **options})

    assert "secret" not in str(refused.value)


def test_bytes_of_any_kind_are_data() -> None:
    assert arguments.data_of(bytearray(b"x")) == b"x"
    assert arguments.data_of(memoryview(b"\1\0\2\0").cast("H")) == b"\1\0\2\0"
