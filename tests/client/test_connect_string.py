"""Connect strings and the chroot."""

import pytest

from zkstore.client import connect
from zkstore.client.chroot import Chroot
from zkstore.client.connect_string import Address, ConnectString, parse
from zkstore.errors import BadArgumentsError, ConfigError

pytestmark = pytest.mark.localhost


@pytest.mark.parametrize(
    ("text", "addresses", "chroot"),
    [
        ("localhost", [("localhost", 2181)], ""),
        ("a:1,b:2", [("a", 1), ("b", 2)], ""),
        (" a:1 , b ,", [("a", 1), ("b", 2181)], ""),
        ("a:1,b:2/app/x", [("a", 1), ("b", 2)], "/app/x"),
        ("a:1/", [("a", 1)], ""),
        ("zk://a:1,b:2/app", [("a", 1), ("b", 2)], "/app"),
        ("a:1/shop,b:2/shop", [("a", 1), ("b", 2)], "/shop"),
        ("a/x/y/, b/x/y ,", [("a", 2181), ("b", 2181)], "/x/y"),
        ("a:1,b:2/shop,c:3/shop", [("a", 1), ("b", 2), ("c", 3)], "/shop"),
        ("a:1/,b:2/", [("a", 1), ("b", 2)], ""),
        ("a:1,b:2/shop,", [("a", 1), ("b", 2)], "/shop"),
        ("a:1 b:2;c:3\nd:4 /shop", [("a", 1), ("b", 2), ("c", 3), ("d", 4)], "/shop"),
        ("zk://a:1/shop, ZK://[::1]:2/shop", [("a", 1), ("::1", 2)], "/shop"),
        ('"a:1,b:2/shop"', [("a", 1), ("b", 2)], "/shop"),
        ("a:1/my shop,old", [("a", 1)], "/my shop,old"),
        ("[::1]:2182,[fe80::1%eth0]", [("::1", 2182), ("fe80::1%eth0", 2181)], ""),
    ],
)
def test_a_connect_string_names_servers_and_a_chroot(text: str, addresses: list[tuple[str, int]], chroot: str) -> None:
    assert parse(text) == ConnectString(tuple(Address(*address) for address in addresses), chroot)


@pytest.mark.parametrize(
    "text", ["", ",", "/app", "a:x", "a:0", "a:65536", "::1", "a:1//b", "a:1/b/../c", "a:1/\udcff"]
)
def test_an_invalid_connect_string_is_refused_with_its_text(text: str) -> None:
    with pytest.raises(ConfigError) as caught:
        parse(text)
    assert repr(text) in str(caught.value)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("a:1/shop,b:2/other", "All servers share one chroot"),
        ("a:1/shop,b:2", "write it once, at the end"),
        ("a/shop,b", "write it once, at the end"),
        ("a:1/shop b:2", "write it once, at the end"),
        ("a:1/,b:2/shop", "write it once, at the end"),
        ("http://a:1", "protocol is not http://"),
        ("zk://a:1/shop?timeout=5", "no options"),
        ("zk://me:secret@a:1/shop", "pass the credentials separately"),
        ("a:2181,2182", "'2182' is not HOST:PORT"),
        ("['a:1', 'b:2']", "is not HOST:PORT"),
        ("${ZK_HOSTS}", "is not HOST:PORT"),
        ("[a:1]", "brackets are only for an IPv6 address"),
        ("2001:db8::1:2181", "put an IPv6 address in brackets"),
    ],
)
def test_a_refusal_names_its_cause(text: str, cause: str) -> None:
    with pytest.raises(ConfigError, match=cause) as caught:
        parse(text)
    assert "secret" not in str(caught.value)


def test_servers_may_be_given_in_a_list() -> None:
    assert repr(connect(["a:1/shop", "b/shop"])) == "<Client of a:1,b:2181/shop, connecting>"


def test_an_address_is_written_as_it_is_read() -> None:
    assert str(Address("a", 1)) == "a:1"
    assert str(Address("::1", 2)) == "[::1]:2"


@pytest.mark.parametrize(("user", "server"), [("/", "/app"), ("/a", "/app/a"), ("/a/b", "/app/a/b"), ("/ä", "/app/ä")])
def test_a_chroot_prefixes_every_path(user: str, server: str) -> None:
    chroot = Chroot("/app")
    assert chroot.to_server(user) == server.encode()
    assert chroot.to_user(server.encode()) == user


def test_without_a_chroot_paths_stay_as_they_are() -> None:
    assert Chroot("").to_server("/") == b"/"
    assert Chroot("").to_user(b"/a") == "/a"


def test_a_path_outside_the_chroot_is_unchanged() -> None:
    assert Chroot("/app").to_user(b"/apple") == "/apple"


@pytest.mark.parametrize("path", ["/a/", "/a//b", "//", "/a/../b", "/a\0"])
def test_a_path_that_no_znode_can_have_is_refused_before_it_is_sent(path: str) -> None:
    for chroot in (Chroot("/app"), Chroot("")):
        with pytest.raises(BadArgumentsError) as caught:
            chroot.to_server(path)
        assert caught.value.path == path
        assert chroot.to_server("/a/", is_beginning=True) == chroot.prefix.encode() + b"/a/"


def test_a_path_has_to_be_absolute() -> None:
    with pytest.raises(BadArgumentsError, match="for a: it does not begin with a slash"):
        Chroot("/app").to_server("a")
