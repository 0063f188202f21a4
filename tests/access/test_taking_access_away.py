"""Follows each cell of the manual's table "Take access away": access lasts until the moment that it names."""

import socket
import ssl
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from itertools import takewhile
from pathlib import Path
from typing import Any, Final

import pytest

from tests.access.http_callers import BROKEN, Tab
from tests.authority import Authority, parts
from tests.interop.kerberos_realm import IS_INSTALLED, NAME, Realm
from tests.waiting import DEADLINE_MS, DEADLINE_S, wait_until
from zkstore import errors, manual
from zkstore.cli.main import main as zkstore
from zkstore.client import BlockingClient, connect_blocking
from zkstore.client.session.connection import dial_tcp, dial_tls
from zkstore.key_files import pem
from zkstore.model import distinguished_name
from zkstore.model.acl import ADMIN, ALL, READ, Acl, digest_id
from zkstore.model.roles import ROLES_ACL
from zkstore.net.tls import certificates
from zkstore.server.access import sasl_users
from zkstore.testing.ports import free_ports
from zkstore.testing.servers import Server

pytestmark = pytest.mark.thorough

NO_LOGIN: Final = "no such login"
KEEPER: Final = Acl(ALL, "digest", digest_id(b"keeper:of all"))


class Site:
    """A server with the closed znode /secret and the open znode /marker. It keeps its ports at a restart."""

    def __init__(self, home: Path, stack: ExitStack, monkeypatch: pytest.MonkeyPatch) -> None:
        self.home, self.stack, self.monkeypatch = home, stack, monkeypatch
        self.data_dir = home / "data"
        port, http_port = free_ports(2)
        self.settings: dict[str, Any] = {"client_port": port, "admin_port": http_port, "admin_idle_timeout_ms": 0}
        self.issuer = Authority(home / "tls")
        self.client_context = self.issuer.client_context

    def enable_tls(self) -> None:
        self.settings.update(
            secure_client_host="127.0.0.1",
            secure_client_port=free_ports(1)[0],
            tls_certificate_file=self.issuer.server_file,
            tls_ca_file=self.issuer.ca_file,
            admin_port_unification=True,
        )

    def start(self, *granted: Acl, **settings: Any) -> None:
        self.settings |= settings
        self.server = self.stack.enter_context(Server(self.data_dir, **self.settings))
        self.as_keeper(lambda client: client.create("/secret", acl=(KEEPER, *granted)))
        self.as_keeper(lambda client: client.create("/marker"))

    def restart(self) -> None:
        self.server.close()
        self.server = self.stack.enter_context(Server(self.data_dir, **self.settings))

    def reload(self) -> None:
        self.server.run(lambda service: service.reload())

    def as_keeper(self, work: Callable[[BlockingClient], object]) -> None:
        with connect_blocking(self.server.address, auth=[("digest", b"keeper:of all")]) as client:
            work(client)


@dataclass
class Holder:
    """Somebody who may use /secret, and what the table tells the operator to do about that."""

    take_away: Callable[[], object]
    auth: tuple[str, str] | None = None
    tls: ssl.SSLContext | None = None
    lose_ticket: Callable[[], object] = lambda: None


def sasl_user(site: Site, new_users: str = "ann = other") -> Holder:
    users = site.home / "users"
    users.write_text("ann = other\nbob = builder")
    site.start(Acl(ALL, "sasl", "bob"), sasl_users_file=users)
    return Holder(lambda: users.write_text(new_users), ("sasl", "bob:builder"))


def sasl_password(site: Site) -> Holder:
    return sasl_user(site, "bob = another password")


def digest(site: Site) -> Holder:
    site.start(Acl(ALL, "digest", digest_id(b"bob:builder")))
    return Holder(
        lambda: site.as_keeper(lambda client: client.set_acl("/secret", (KEEPER,))), ("digest", "bob:builder")
    )


def roles_member(site: Site) -> Holder:
    role = "/zookeeper/roles/team"
    manager = KEEPER._replace(perms=ADMIN)

    def create_role(root: BlockingClient) -> None:
        root.add_auth("digest", b"super:pw")
        root.create("/zookeeper/roles", acl=ROLES_ACL)
        root.create(role, acl=(manager, Acl(READ, "digest", digest_id(b"bob:builder"))))
        root.set_acl("/secret", (KEEPER, Acl(ALL, "role", "team")))

    site.start(super_digest=digest_id(b"super:pw"))
    site.as_keeper(create_role)
    return Holder(lambda: site.as_keeper(lambda client: client.set_acl(role, (manager,))), ("digest", "bob:builder"))


def supers_password(site: Site) -> Holder:
    site.start(super_digest=digest_id(b"super:old"))
    return Holder(lambda: site.settings.update(super_digest=digest_id(b"super:new")), ("digest", "super:old"))


def start_with_tls(site: Site, bob: Path, **settings: Any) -> ssl.SSLContext:
    own, *_ = pem.blocks(parts(bob.read_bytes())[1])
    site.enable_tls()
    site.start(Acl(ALL, "x509", distinguished_name.name_of(own.der)), **settings)
    return site.client_context(bob)


def certificate(site: Site) -> Holder:
    issuer = site.issuer
    bob = issuer.client("bob")
    tls = start_with_tls(site, bob, tls_crl_file=issuer.revoke(issuer.client("another")))
    return Holder(lambda: issuer.revoke(bob), tls=tls)


def intermediate(site: Site) -> Holder:
    team = Authority(site.home / "team", site.issuer)
    lists = team.revoke(team.client("another"))
    tls = start_with_tls(site, team.server_file, tls_crl_file=lists)
    return Holder(lambda: lists.write_text(lists.read_text() + site.issuer.revoke(team.ca_file).read_text()), tls=tls)


def authority(site: Site) -> Holder:
    other = Authority(site.home / "other")
    tls = start_with_tls(site, site.issuer.client("bob"))
    return Holder(lambda: site.issuer.ca_file.write_text(other.ca_file.read_text()), tls=tls)


def principal(site: Site) -> Holder:
    if not IS_INSTALLED:
        pytest.skip("needs Debian's packages krb5-kdc, krb5-admin-server and krb5-user")
    realm, tickets, users = site.stack.enter_context(Realm(site.home)), site.home / "tickets", site.home / "users"
    for name, path in {"KRB5_CONFIG": realm.config_file, "KRB5CCNAME": tickets, "KRB5RCACHEDIR": site.home}.items():
        site.monkeypatch.setenv(name, str(path))
    service = f"zookeeper/localhost@{NAME}"
    keys = f'useKeyTab=true keyTab="{realm.keytab("zookeeper/localhost")}" principal="{service}"'
    users.write_text(f"Server {{ com.sun.security.auth.module.Krb5LoginModule required {keys}; }};")
    realm.kinit("bob", realm.keytab("bob"))
    site.start(Acl(ALL, "sasl", f"bob@{NAME}"), sasl_users_file=users)
    return Holder(lambda: realm.delete("bob"), ("sasl", service), lose_ticket=tickets.unlink)


def owners_link(site: Site) -> Holder:
    site.start()
    return Holder(lambda: None, ("owner", (site.data_dir / "owner-token").read_text().strip()))


ROWS: Final[dict[Callable[[Site], Holder], str]] = {
    sasl_user: "a SASL user",
    sasl_password: "a SASL user",
    digest: "a digest user",
    roles_member: "a role's member",
    supers_password: "super's password",
    certificate: "a certificate",
    intermediate: "a certificate",
    authority: "an authority",
    principal: "a Kerberos principal",
    owners_link: "the link from `zkstore link`",
}


class Doors:
    """A holder's ways to /secret, one for each column of the table."""

    def __init__(self, site: Site, holder: Holder) -> None:
        self._site, self._holder = site, holder
        self._connect()  # These leave TLS sessions that the next connections can offer.
        self._open_tab().ask("/livez")
        self.session = self._connect()
        self._tab = self._open_tab()
        self._stream = self._tab.watch("/secret", "/marker")
        self._is_told_of_secret()

    def _connect(self) -> BlockingClient:
        tls, auth = self._holder.tls, self._holder.auth
        port = self._site.settings["secure_client_port" if tls else "client_port"]
        connecting = connect_blocking(
            f"127.0.0.1:{port}",
            auth=[(auth[0], auth[1].encode())] if auth else [],
            dial=dial_tls(tls) if tls else dial_tcp,
            timeout_ms=DEADLINE_MS,
            renew_session=False,
        )
        return self._site.stack.enter_context(connecting)

    def _passes_handshake(self) -> bool:
        """A client whose certificate is refused would go on trying, so use a bare socket."""
        if self._holder.tls is None:
            return True
        plain = socket.create_connection(("127.0.0.1", self._site.settings["secure_client_port"]), DEADLINE_S)
        with self._holder.tls.wrap_socket(plain, server_hostname="localhost") as secure:
            secure.sendall(b"srvr")
            return bool(secure.recv(1))

    def _is_attached(self) -> bool:
        session_id = self.session.session_id
        return self._site.server.run(lambda service: session_id in service.replica.by_session)

    def _open_tab(self) -> Tab:
        tab = self._site.stack.enter_context(Tab(self._site.data_dir, tls=self._holder.tls))
        match self._holder.auth:
            case "owner", token:
                tab.ask(f"/?token={token}")
            case scheme, credential:
                user, _, password = credential.partition(":")
                tab.log_in(scheme, user, password)
        return tab

    def _is_told_of_secret(self) -> bool:
        return "/secret" in list(takewhile(lambda path: path != "/marker", self._stream))

    def is_open(self, column: str) -> bool:
        """A refused holder tries again, because a refusal may leave something behind that admits it."""
        return any(self._try(column) for _ in range(3))

    def _try(self, column: str) -> bool:
        try:
            match column:
                case "new connection":
                    return self._passes_handshake() and _reads_secret(self._connect())
                case "open session":
                    return (self._is_attached() or self._passes_handshake()) and _reads_secret(self.session)
                case "open browser tab":
                    return 200 in [self._tab.ask("/api/v1/storage/secret", method).status for method in ("GET", "PUT")]
                case _:
                    self._site.as_keeper(lambda client: [client.set(path, b"") for path in ("/secret", "/marker")])
                    return self._is_told_of_secret()
        except (errors.ZkStoreError, *BROKEN):
            return False


def _reads_secret(client: BlockingClient) -> bool:
    """Raises the server's refusal. A lost connection is none, because the client comes back with its login."""

    def is_answered() -> bool:
        with suppress(errors.ConnectionLossError):
            return client.exists("/secret") is not None
        return False

    return wait_until(is_answered)


def table() -> dict[str, dict[str, str]]:
    """Return the cells by row and column."""
    section = manual.page("security").partition("## Take access away")[2].partition("\n## ")[0]
    head, *rows = [line.strip("| ").split(" | ") for line in section.splitlines() if line.startswith("| ")]
    return {name: dict(zip(head[2:], cells, strict=True)) for name, _, *cells in rows}


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    for module in (certificates, sasl_users):  # The test chooses the moment of the reload.
        monkeypatch.setattr(module, "POLL_INTERVAL_S", float("inf"))
    with ExitStack() as stack:
        yield Site(tmp_path, stack, monkeypatch)


def test_every_row_is_followed() -> None:
    assert set(table()) == set(ROWS.values())


@pytest.mark.parametrize("set_up", ROWS)
@pytest.mark.parametrize("resumes_tls", [False, True])
def test_access_ends_when_the_table_says(site: Site, set_up: Callable[[Site], Holder], resumes_tls: bool) -> None:
    if resumes_tls:
        site.enable_tls()
        site.settings["tls_client_auth"] = "want"
        site.client_context = site.issuer.resuming_context
    holder, promised = set_up(site), table()[ROWS[set_up]]
    if resumes_tls and holder.tls is None:
        holder.tls = site.client_context()
    doors = Doors(site, holder)

    def end_session() -> None:
        assert zkstore(["end", hex(doors.session.session_id), "--server", site.server.address]) == 0

    moments: dict[str, Callable[[], object]] = {
        NO_LOGIN: lambda: None,
        "at once": holder.take_away,
        "at the reload": site.reload,
        "with its ticket": holder.lose_ticket,
        "`zkstore end`": end_session,
        "at the restart": site.restart,
    }
    ended: dict[str, str] = {}
    for moment, reach in moments.items():
        if moment in (NO_LOGIN, "at once", *promised.values()):
            reach()
            ended |= {column: moment for column in promised if column not in ended and not doors.is_open(column)}
    assert ended == promised


def test_a_reload_ends_the_stream_of_a_removed_users_header_and_spares_other_users(site: Site) -> None:
    holder = sasl_user(site)
    with Tab(site.data_dir, "sasl bob:builder") as bob, Tab(site.data_dir) as ann:
        ann.log_in("sasl", "ann", "other")
        stream = bob.watch("/secret")
        assert next(stream) == "/secret"
        holder.take_away()
        site.reload()
        site.as_keeper(lambda client: client.set("/secret", b"new"))
        assert next(stream, None) is None
        assert b"sasl:ann" in ann.ask("/api/about").body
