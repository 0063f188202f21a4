"""When a setting refuses to store a secret, and when it only warns."""

import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pydantic
import pytest

from tests.authority import Authority
from zkstore.client import CREATOR_ACL, OPEN_ACL, Acl, BlockingClient, InvalidSettingError, connect_blocking
from zkstore.client.session.connection import dial_tcp, dial_tls
from zkstore.errors import NoAuthError, NoNodeError
from zkstore.testing.servers import Server

LOGIN = {"auth": [("digest", b"ann:secret")]}
EVERY_ADDRESS = [Acl(31, "ip", "0.0.0.0/0")]


class Account(pydantic.BaseModel):
    name: str = "a"
    password: pydantic.SecretStr | None = None


@pytest.fixture(scope="module")
def servers() -> Iterator[dict[bool, str]]:
    """An address for each value of zkstore.inheritAcl."""
    with Server() as plain, Server(inherit_acl=True) as inheriting:
        yield {False: plain.address, True: inheriting.address}


@pytest.fixture
def path() -> str:
    return f"/{uuid.uuid4().hex}"


def store(client: BlockingClient, path: str, *, by_update: bool = False, **options: Any) -> bool:
    """Store a secret, and return False if that is refused."""
    new = Account(password="oolong")
    with client.setting(path, Account, default=Account(), **options) as account:
        try:
            account.update(lambda _: new) if by_update else account.set(new)
        except InvalidSettingError as error:
            assert "everybody could read it" in str(error)
            assert "oolong" not in str(error)
            return False
    assert b"oolong" in client.get(path)[0]
    return True


def is_published(address: str, path: str) -> bool:
    with connect_blocking(address) as stranger:
        try:
            return b"oolong" in stranger.get(path)[0]
        except NoAuthError, NoNodeError:
            return False


@pytest.mark.parametrize("by_update", [False, True])
@pytest.mark.parametrize(
    ("connection", "existing", "acl", "outcome"),
    [
        (LOGIN, OPEN_ACL, CREATOR_ACL, "refused"),
        (LOGIN, EVERY_ADDRESS, CREATOR_ACL, "refused"),
        (LOGIN | {"acl": CREATOR_ACL}, OPEN_ACL, None, "refused"),
        ({}, OPEN_ACL, [Acl(31, "ip", "127.0.0.1")], "refused"),
        (LOGIN, OPEN_ACL, None, "refused"),
        (LOGIN, None, None, "refused"),
        (LOGIN, None, CREATOR_ACL, "private"),
        (LOGIN, CREATOR_ACL, None, "private"),
        (LOGIN, None, OPEN_ACL, "public"),
        (LOGIN | {"acl": OPEN_ACL}, None, None, "public"),
        ({}, None, None, "public"),
        ({"dial": lambda address: dial_tcp(address)}, None, None, "public"),
    ],
)
def test_a_secret_is_published_only_if_nothing_asks_for_privacy(
    servers: dict[bool, str],
    path: str,
    caplog: pytest.LogCaptureFixture,
    connection: dict[str, Any],
    existing: Any,
    acl: Any,
    outcome: str,
    by_update: bool,
) -> None:
    with connect_blocking(servers[False], **connection) as client:
        if existing:
            client.create(path, b"{}", acl=existing)
        assert store(client, path, by_update=by_update, acl=acl) == (outcome != "refused")
        assert bool(client.exists(path)) == bool(existing or outcome != "refused")
    assert is_published(servers[False], path) == (outcome == "public")
    assert caplog.text.count("a secret as plain text") == (outcome == "public")


@pytest.mark.parametrize("by_update", [False, True])
@pytest.mark.parametrize("inherits", [False, True])
@pytest.mark.parametrize(("chroot", "below"), [("", "/db"), ("", "/eu/west/db"), ("/app", "/db")])
def test_below_a_closed_parent_the_servers_inheritance_decides(
    servers: dict[bool, str], path: str, inherits: bool, chroot: str, below: str, by_update: bool
) -> None:
    with connect_blocking(servers[inherits], **LOGIN) as owner:
        owner.create(path, acl=CREATOR_ACL)
        with connect_blocking(servers[inherits] + path + chroot, **LOGIN) as client:
            assert store(client, below, by_update=by_update) == inherits
        assert len(owner.children(path)) == inherits
    assert not is_published(servers[inherits], path + chroot + below)


def test_a_secret_that_is_public_already_gets_one_warning_and_blocks_no_update(
    servers: dict[bool, str], path: str, caplog: pytest.LogCaptureFixture
) -> None:
    with connect_blocking(servers[False], **LOGIN) as client:
        client.create(path, b'{"password": "sencha"}')
        with client.setting(path, Account) as account:
            account.update(lambda old: old.model_copy(update={"name": "b"}))
            account.set(Account(name="c", password="sencha"))
        assert not store(client, path)
    assert caplog.text.count("a secret as plain text") == 1
    assert "sencha" not in caplog.text


def test_a_certificate_counts_as_a_login(tmp_path: Path) -> None:
    authority = Authority(tmp_path / "tls")
    tls = {"tls_certificate_file": authority.server_file, "tls_ca_file": authority.ca_file}
    dial = dial_tls(authority.client_context(authority.workload("shop")))
    with Server(port_unification=True, **tls) as server, connect_blocking(server.address, dial=dial) as client:
        assert not store(client, "/db")
        assert store(client, "/db", acl=CREATOR_ACL)
