"""A server with a closed root, and users who run `zkstore access` against it."""

import json
from contextlib import ExitStack
from typing import NamedTuple

import pytest

from zkstore.cli.main import main
from zkstore.cli.shell.syntax import parse_acl
from zkstore.client import connect_blocking
from zkstore.client.operations import Operations
from zkstore.model.acl import digest_id, perm_letters
from zkstore.model.identity_names import identity_text
from zkstore.testing.servers import Server

TEAM = "role:shop:cdrwa"


def credential(user):
    return f"{user}:secret of {user}"


def who(user):
    return f"digest:{digest_id(credential(user).encode())}"


class Printed(NamedTuple):
    out: str
    err: str


class Team:
    """The role `shop`, whose manager is lead and whose member is dev, has all rights on /shop."""

    def __init__(self, server, stack, capsys):
        self.server, self._stack, self._capsys = server, stack, capsys
        self.root = self.client("super")

    def set_up(self):
        self.access("super", "role:shop", "--grant", who("lead"), "--manager", "--apply")
        self.access("lead", "role:shop", "--grant", who("dev"), "--apply")
        self.create("/shop", "role:shop:cdrwa")

    def client(self, user):
        auth = [("digest", credential(user).encode())]
        return self._stack.enter_context(connect_blocking(self.server.address, auth=auth))

    def access(self, user, *words, code=0, server=None):
        login = ["--server", server or self.server.address, "--auth", f"digest:{credential(user)}"]
        try:
            result = main(["access", *words, *login])
        except SystemExit as stop:
            result = stop.code
        printed = self.printed()
        assert result == code, printed
        return printed

    def printed(self):
        return Printed(*self._capsys.readouterr())

    def json(self, user, *words, **options):
        return json.loads(self.access(user, *words, "--json", **options).out)

    def create(self, path, acl, **options):
        return self.root.create(path, acl=parse_acl(acl), **options)

    def acl(self, path):
        """Return an ACL as text, without its hashes."""
        acl, _ = self.root.get_acl(path)
        return ",".join(f"{identity_text((scheme, name))}:{perm_letters(perms)}" for perms, scheme, name in acl)

    def role(self, name="shop"):
        return self.acl(f"/zookeeper/roles/{name}")


@pytest.fixture
def settings():
    return {}


@pytest.fixture
def no_team(tmp_path, capsys, monkeypatch, settings):
    monkeypatch.chdir(tmp_path)
    defaults = {"super_digest": who("super").removeprefix("digest:"), "close_root": True, "inherit_acl": True}
    with Server(tick_ms=200, **defaults | settings) as server, ExitStack() as stack:
        yield Team(server, stack, capsys)


@pytest.fixture
def team(no_team):
    no_team.set_up()
    return no_team


@pytest.fixture
def before_write(monkeypatch):
    """Run an action once, just before the command first sets the ACL of a path."""
    actions = {}
    set_acl = Operations.set_acl

    async def patched(self, path, acl, *, version=-1):
        if version != -1:
            actions.pop(path, lambda: None)()
        return await set_acl(self, path, acl, version=version)

    monkeypatch.setattr(Operations, "set_acl", patched)
    return actions
