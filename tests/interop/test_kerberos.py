"""Clients that log in by Kerberos, at a realm of the test's own."""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.interop.conftest import StartServer
from tests.interop.kerberos_realm import IS_INSTALLED, NAME, Realm
from tests.interop.processes import ENVIRONMENT, ServerProcess, run_zkstore
from tests.interop.shells import zkcli
from zkstore.client import connect
from zkstore.errors import TicketError

pytestmark = [
    pytest.mark.interop,
    pytest.mark.skipif(not IS_INSTALLED, reason="needs Debian's packages krb5-kdc, krb5-admin-server and krb5-user"),
    pytest.mark.heavy,
]

SERVER = f"zookeeper/localhost@{NAME}"
MODULE = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true"


@pytest.fixture(scope="module")
def realm(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Realm]:
    with Realm(tmp_path_factory.mktemp("realm")) as realm:
        yield realm


@pytest.fixture(scope="module")
def server_keys(realm: Realm) -> Path:
    return realm.keytab("zookeeper/localhost")


@pytest.fixture(scope="module")
def alice(realm: Realm) -> Path:
    return realm.keytab("alice")


@pytest.fixture
def ticket(realm: Realm, alice: Path, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Log this process in as alice."""
    monkeypatch.setenv("KRB5_CONFIG", str(realm.config_file))
    monkeypatch.setenv("KRB5CCNAME", str(tmp_path / "tickets"))
    realm.kinit("alice", alice)


def section(name: str, keytab: Path, principal: str) -> str:
    return f'{name} {{ {MODULE} storeKey=true keyTab="{keytab}" principal="{principal}"; }};\n'


@pytest.fixture
def serve(realm: Realm, server_keys: Path, start_server: StartServer, tmp_path: Path) -> StartServer:
    logins = tmp_path / "server.jaas"
    logins.write_text(section("Server", server_keys, SERVER))

    def serve(*flags: str) -> ServerProcess:
        known = ["--sasl-users-file", str(logins), "--kerberos-file", str(realm.config_file)]
        return start_server(*known, *flags, environment={"KRB5RCACHENAME": f"dfl:{tmp_path}"})

    return serve


def test_apaches_shell_logs_in_by_its_ticket(serve: StartServer, realm: Realm, alice: Path, tmp_path: Path) -> None:
    server = serve("--sasl-super-users", SERVER, "--require-sasl", "true")
    logins = tmp_path / "client.jaas"
    logins.write_text(section("Client", alice, f"alice@{NAME}"))
    shell = zkcli(
        f"-Djava.security.auth.login.config={logins}",
        f"-Djava.security.krb5.conf={realm.config_file}",
        f"-Dzookeeper.server.principal={SERVER}",
    )
    said = shell.run(server, "whoami", "create /hers x auth::cdrwa", "getAcl /hers")
    assert {f"sasl: alice@{NAME}", f"'sasl,'alice@{NAME}"} <= set(said.out)


@pytest.mark.trio
async def test_the_python_client_uses_its_users_ticket(
    serve: StartServer, realm: Realm, alice: Path, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    server = serve("--kerberos-no-realm", "true")
    monkeypatch.setenv("KRB5_CONFIG", str(realm.config_file))
    monkeypatch.setenv("KRB5CCNAME", str(tmp_path / "tickets"))
    with pytest.raises(TicketError, match=f"no login by Kerberos at {SERVER}: No Kerberos credentials"):
        async with connect(server.hosts, auth=[("sasl", SERVER.encode())]) as client:
            await client.get("/")
    realm.kinit("alice", alice)
    async with connect(f"localhost:{server.port}", auth=[("sasl", None)]) as client:
        assert ("sasl", "alice") in await client.who_am_i()


@pytest.mark.trio
@pytest.mark.parametrize(("flags", "user"), [((), f"alice@{NAME}"), (("--kerberos-realm", NAME), "alice")])
async def test_only_the_default_realm_is_shortened_even_if_the_server_is_in_another(
    serve: StartServer, realm: Realm, ticket: None, tmp_path: Path, flags: tuple[str, ...], user: str
) -> None:
    other = tmp_path / "krb5.conf"
    other.write_text(realm.config_file.read_text().replace(f"default_realm = {NAME}", "default_realm = OTHER.ORG"))
    server = serve("--kerberos-no-realm", "true", "--kerberos-file", str(other), *flags)
    async with connect(server.hosts, auth=[("sasl", SERVER.encode())]) as client:
        assert ("sasl", user) in await client.who_am_i()


@pytest.mark.trio
async def test_a_login_works_if_the_replay_caches_usual_directory_cannot_be_written(
    start_server: StartServer, realm: Realm, server_keys: Path, ticket: None, tmp_path: Path
) -> None:
    logins = tmp_path / "server.jaas"
    logins.write_text(section("Server", server_keys, SERVER))
    flags = ["--sasl-users-file", str(logins), "--kerberos-file", str(realm.config_file)]
    server = start_server(*flags, environment={"TMPDIR": str(tmp_path / "missing")})
    async with connect(server.hosts, auth=[("sasl", SERVER.encode())]) as client:
        assert ("sasl", f"alice@{NAME}") in await client.who_am_i()


def test_a_missing_kerberos_configuration_stops_the_start(server_keys: Path, tmp_path: Path) -> None:
    logins = tmp_path / "server.jaas"
    logins.write_text(section("Server", server_keys, SERVER))
    done = run_zkstore("serve", "--check", "--sasl-users-file", str(logins), "--kerberos-file", "/no/where")
    assert done.returncode == 2
    assert "java.security.krb5.conf=/no/where: cannot be read" in done.stderr


def test_our_shell_takes_the_login_configuration_of_apaches(
    serve: StartServer, realm: Realm, alice: Path, tmp_path: Path
) -> None:
    server = serve()
    logins = tmp_path / "client.jaas"
    logins.write_text(section("Client", alice, f"alice@{NAME}"))
    options = [
        f"-Djava.security.auth.login.config={logins}",
        f"-Djava.security.krb5.conf={realm.config_file}",
        f"-Dzookeeper.server.principal={SERVER}",
    ]
    command = [sys.executable, "-m", "zkstore", "shell", "-server", server.hosts, "whoami"]
    environment = {**ENVIRONMENT, "CLIENT_JVMFLAGS": " ".join(options)}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=True)
    assert f"sasl: alice@{NAME}" in done.stdout.splitlines()


def test_a_keytab_without_the_servers_key_is_named_at_the_start(realm: Realm, alice: Path, tmp_path: Path) -> None:
    logins = tmp_path / "server.jaas"
    logins.write_text("\n" + section("Server", alice, SERVER))
    flags = ["--kerberos-file", str(realm.config_file), "--sasl-users-file", str(logins)]
    done = run_zkstore("serve", "--data-dir", str(tmp_path / "data"), "--client-port", "0", *flags)
    assert done.returncode == 2
    assert re.search(
        rf"{logins}:2: nobody can log in by Kerberos at {SERVER}: No key .* correct principal or keyTab", done.stderr
    )
