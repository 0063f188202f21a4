"""A proxy sends many callers over one connection. Nobody gets another's rights, or keeps those that were taken away."""

import json
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from random import Random
from urllib.parse import urlsplit

import pytest

from tests.waiting import DEADLINE_S
from zkstore.client import BlockingClient, connect_blocking
from zkstore.model import roles
from zkstore.model.acl import ALL, READ, Acl, digest_id
from zkstore.testing.servers import Server

STORAGE = "/api/v1/storage"
ROLE = roles.path_of("shop").decode()
PROXY = {"X-Forwarded-For": "10.0.0.7"}
ZNODES = ("open", "ann", "bob", "sam", "shop")


def entry(user: str, perms: int = ALL) -> Acl:
    return Acl(perms, "digest", digest_id(f"{user}:pw".encode()))


class Site:
    """A server whose access changes, and a model of what each caller may do at the moment."""

    def __init__(self, server: Server, root: BlockingClient, link: HTTPConnection, users: Path) -> None:
        self.server, self.root, self.link, self.users = server, root, link, users
        self.token = server.run(lambda service: service.token)
        self.member, self.sasl_password = "ann", "one"
        root.add_auth("digest", b"super:pw")
        root.create(roles.ROLES.decode(), acl=roles.ROLES_ACL)
        root.create(ROLE, acl=[entry("ann", READ)])
        acls = [
            Acl(ALL, "world", "anyone"),
            entry("ann"),
            entry("bob"),
            Acl(ALL, "sasl", "sam"),
            Acl(ALL, "role", "shop"),
        ]
        for name, acl in zip(ZNODES, acls, strict=True):
            root.create(f"/{name}", acl=[acl])
        self.cookie = self.log_in()
        self.is_logged_in = True

    def ask(self, method: str, target: str, headers: dict[str, str], body: bytes | None = None) -> tuple[int, str]:
        self.link.request(method, target, body, headers)
        with self.link.getresponse() as response:
            response.read()
            assert not response.will_close
            return response.status, response.headers.get("Set-Cookie", "").partition(";")[0]

    def log_in(self) -> str:
        login = json.dumps({"scheme": "digest", "user": "bob", "password": "pw"}).encode()
        return self.ask("POST", "/api/login", PROXY, login)[1]

    def change_access(self, chance: Random) -> None:
        match chance.randrange(3):
            case 0:
                self.member = chance.choice(["ann", "bob"])
                self.root.set_acl(ROLE, [entry(self.member, READ)])
            case 1:
                self.sasl_password = chance.choice(["one", "two"])
                self.users.write_text(f"sam = {self.sasl_password}")
                self.server.run(lambda service: service.reload())
            case _ if self.is_logged_in:  # It logs out elsewhere, so that this connection sees no other request.
                with closing(HTTPConnection(self.link.host, self.link.port, timeout=DEADLINE_S)) as other:
                    other.request("POST", "/api/logout", None, {"Cookie": self.cookie})
                    other.getresponse().read()
                self.is_logged_in = False
            case _:
                self.cookie, self.is_logged_in = self.log_in(), True

    def callers(self) -> list[tuple[dict[str, str], set[str] | int]]:
        """Return each caller's headers, with the znodes that it may use, or else the status of its refusal."""

        def of(user: str) -> set[str]:
            return {"open", user} | ({"shop"} if user == self.member else set())

        owner = {"Authorization": f"Bearer {self.token}"}
        return [
            ({}, {"open"}),
            (PROXY, 403),
            (owner, set(ZNODES)),
            (owner | PROXY, 403),
            ({"Authorization": "Bearer old"}, {"open"}),
            ({"Authorization": "digest ann:pw"}, of("ann")),
            ({"Authorization": "digest ann:pw"} | PROXY, of("ann")),
            ({"Authorization": "Basic Ym9iOnB3"} | PROXY, of("bob")),
            ({"Authorization": "digest ann:wrong"} | PROXY, 403),
            ({"Authorization": "sasl sam:one"} | PROXY, {"open", "sam"} if self.sasl_password == "one" else 403),
            ({"Cookie": self.cookie} | PROXY, of("bob") if self.is_logged_in else 403),
            (owner | {"Host": "evil.example"}, 421),
            (owner | {"Origin": "https://evil.example"}, 403),
        ]


@pytest.mark.parametrize("seed", range(2))
def test_each_request_on_a_shared_connection_has_the_present_rights_of_its_own_caller(
    tmp_path: Path, seed: int
) -> None:
    chance = Random(seed)
    users = tmp_path / "users"
    users.write_text("sam = one")
    with (
        Server(tmp_path / "data", admin_port=0, super_digest=digest_id(b"super:pw"), sasl_users_file=users) as server,
        connect_blocking(server.address) as root,
        closing(HTTPConnection(urlsplit((server.data_dir / "owner-link").read_text()).netloc)) as link,
    ):
        site = Site(server, root, link, users)
        number = 0
        for step in range(700):
            if chance.random() < 0.15:
                site.change_access(chance)
            if chance.random() < 0.3:  # Otherwise the caller repeats its headers, and the server has kept its findings.
                number = chance.randrange(len(site.callers()))
            headers, allowed = site.callers()[number]
            if chance.random() < 0.1:  # The next request differs from the owner's link only in its target.
                site.ask("GET", chance.choice([f"/?token={site.token}", "/readyz"]), headers)

            # A body that arrives after its request has been refused would end the connection.
            name, body = chance.choice(ZNODES), chance.choice([None, b"" if isinstance(allowed, int) else b"new"])
            version = root.exists(f"/{name}").version
            status, _ = site.ask("GET" if body is None else "PUT", f"{STORAGE}/{name}", headers, body)
            expected = allowed if isinstance(allowed, int) else 200 if name in allowed else 403
            assert status == expected, (step, headers, name, body)
            assert root.exists(f"/{name}").version - version == (body is not None and status == 200)
