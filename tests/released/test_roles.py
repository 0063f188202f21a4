"""Roles in their stored form, and in an ensemble that rolls from the last release and back."""

import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

import pytest

from tests.interop.processes import ServerProcess
from tests.waiting import wait_until
from tools.harness import old_releases
from zkstore.client import BlockingClient, connect_blocking
from zkstore.errors import NoAuthError
from zkstore.model import record as records
from zkstore.model.acl import ADMIN, ALL, READ, Acl, Identity, digest_id
from zkstore.model.roles import ROLES_ACL
from zkstore.model.stat import ZERO_STAT
from zkstore.model.tree import Tree
from zkstore.testing.ports import free_ports

_ROLE: Final = "/zookeeper/roles/shop"
_LEAD: Final = Acl(READ | ADMIN, "digest", digest_id(b"lead:pw"))
_DEV: Final = Acl(READ, "digest", digest_id(b"dev:pw"))


def test_the_sample_of_role_1_has_its_members() -> None:
    sample = json.loads((old_releases.SAMPLES.parent / "roles" / "role-1.json").read_text())
    tree = Tree.new()
    for path, entries in sample.items():
        record = records.make(b"", ZERO_STAT, tuple(map(Acl._make, entries)))
        tree.add(path.encode(), path.encode().rpartition(b"/")[0] or b"/", record)
    logins = [("x509", "CN=lead"), ("sasl", "dev"), ("digest", digest_id(b"web:secret")), ("sasl", "web")]
    found = [[role.id for role in tree.roles.of([Identity(*login)])] for login in logins]
    assert found == [["shop"], ["shop"], ["shop-apps"], []]


class MixedEnsemble:
    """Three servers, each of this code or of the old release."""

    def __init__(self, root: Path, old_code: Path, stack: ExitStack) -> None:
        self._root, self._stack = root, stack
        self._old_environment = old_releases.environment_for(old_code)
        self.servers: dict[int, ServerProcess] = {}
        ports = free_ports(6)
        lines = [f"server.{n}=127.0.0.1:{ports[n - 1]}:{ports[n + 2]}" for n in (1, 2, 3)]
        lines += [f"DigestAuthenticationProvider.superDigest={digest_id(b'super:pw')}"]
        (root / "zoo.cfg").write_text("\n".join(["tickTime=500", "initLimit=40", "syncLimit=20", *lines, ""]))

    def launch(self, number: int, *, is_old: bool) -> None:
        if number in self.servers:
            self.servers[number].stop()
        flags = "--my-id", str(number), str(self._root / "zoo.cfg")
        environment = self._old_environment if is_old else None
        self.servers[number] = ServerProcess(self._root / str(number), *flags, environment=environment)
        self._stack.callback(self.servers[number].close)
        self.servers[number].launch()

    def leader(self) -> int:
        def modes() -> list[str]:
            return [
                server.ask(b"srvr").decode().partition("Mode: ")[2].partition("\n")[0]
                for server in self.servers.values()
            ]

        for server in self.servers.values():
            server.wait_until_ready()
        wait_until(lambda: sorted(modes()) == ["follower", "follower", "leader"])
        return list(self.servers)[modes().index("leader")]

    @contextmanager
    def client(self, number: int, user: str) -> Iterator[BlockingClient]:
        with connect_blocking(self.servers[number].hosts, auth=[("digest", f"{user}:pw".encode())]) as client:
            client.sync("/")
            yield client


def succeeds(call: Callable[..., object], *arguments: object) -> bool:
    try:
        call(*arguments)
    except NoAuthError:
        return False
    return True


def check(ensemble: MixedEnsemble) -> None:
    """A member reads and writes at each server. A leaver does neither, wherever it was removed."""
    ensemble.leader()
    for number in ensemble.servers:
        with ensemble.client(number, "lead") as lead, ensemble.client(number, "dev") as dev:
            lead.set_acl(_ROLE, (_LEAD, _DEV))
            assert succeeds(dev.get, "/shop")
            assert succeeds(dev.set, "/shop", b"1")
            lead.set_acl(_ROLE, (_LEAD,))
        for other in ensemble.servers:
            with ensemble.client(other, "dev") as dev:
                assert not succeeds(dev.get, "/shop")
                assert not succeeds(dev.set, "/shop", b"2")


@pytest.mark.heavy
def test_servers_roll_from_the_last_release_and_back_and_admit_only_members(
    tmp_path: Path, released_code: Callable[[str], Path]
) -> None:
    with ExitStack() as stack:
        ensemble = MixedEnsemble(tmp_path, released_code(old_releases.RELEASES[-1]), stack)
        for number in (1, 2, 3):
            ensemble.launch(number, is_old=True)
        with ensemble.client(ensemble.leader(), "super") as root:
            root.create("/zookeeper/roles", acl=ROLES_ACL)
            root.create(_ROLE, acl=(_LEAD,))
            root.create("/shop", acl=(Acl(ALL, "role", "shop"),))
        check(ensemble)

        # The leader goes last, so that each release has led the other one in the end.
        for is_old in (False, True):
            leader = ensemble.leader()
            for number in sorted(ensemble.servers, key=lambda each: each == leader):
                ensemble.launch(number, is_old=is_old)
                check(ensemble)
