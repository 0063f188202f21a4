"""What a server says about logins: enough to find out why one has failed, and never a password."""

import base64
import json
import re
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

import pytest

from tests.access.http_callers import Tab
from tests.interop.processes import ServerProcess
from tests.waiting import wait_until
from zkstore.cli.main import main as zkstore
from zkstore.client import connect_blocking
from zkstore.errors import AuthFailedError, InvalidAclError, NoAuthError
from zkstore.model.acl import ALL, READ_ACL, Acl, digest_id

pytestmark = pytest.mark.thorough

Captured = pytest.CaptureFixture[str]

MARK: Final = "Xyzzy"
SUPER: Final = f"super:{MARK}1"
ANN: Final = f"ann:{MARK}2"
BOB: Final = f"bob:{MARK}3"
LOGINS: Final = (
    *(("digest", each) for each in (SUPER, ANN, f"super:{MARK}", f"ann:{MARK}", MARK, f"{MARK}:", f"ann {MARK}")),
    *(("sasl", each) for each in (BOB, f"bob:{MARK}", MARK, f"{MARK}:bob")),
    ("digest", MARK * 50),
    ("owner", MARK),
    ("x509", MARK),
    ("ann", MARK),
    (ANN, ""),
)


@pytest.fixture
def server(tmp_path: Path) -> Iterator[ServerProcess]:
    (tmp_path / "users").write_text(BOB.replace(":", " = "))
    flags = [
        *("--admin-enabled", "true", "--admin-port", "0", "--audit-enabled", "true", "--inherit-acl", "true"),
        *("--super-digest", digest_id(SUPER.encode()), "--sasl-users-file", str(tmp_path / "users")),
        *("--log-level", "debug"),
    ]
    running = ServerProcess(tmp_path / "data", *flags)
    try:
        running.start()
        with connect_blocking(running.hosts) as client:
            client.create("/app")
            client.create("/anns", acl=(Acl(ALL, "digest", digest_id(ANN.encode())),))
        yield running
    finally:
        running.close()


def audit_lines(server: ServerProcess, operation: str) -> list[str]:
    """Return the fields from the user on. The server must have stopped."""
    lines = (server.data_dir / "zookeeper_audit.log").read_text().replace("\t", " ").splitlines()
    return [line[line.index("user=") :] for line in lines if f"operation={operation} " in line]


def all_output(server: ServerProcess, capfd: Captured) -> dict[str, str]:
    """Return what super sees in pages and commands, by source."""
    with Tab(server.data_dir, f"digest {SUPER}") as tab:
        commands = re.findall(r'href="(/commands/(?!snapshot)\w+)"', tab.ask("/commands").body.decode())
        views = [f"/api/{name}?path=/app" for name in ("overview", "server", "sessions", "znode", "versions", "txns")]
        output = {path: tab.ask(path).body.decode() for path in ("/", "/metrics", *views, *commands)}
    for words in ("log", "sessions", "sessions --ended", "blame /app", "history /app", "acl /app"):
        for form in ([], ["--json"]):
            assert zkstore(["inspect", str(server.data_dir), *words.split(), *form]) == 0
            output[f"inspect {words} {form}"] = "".join(capfd.readouterr())
    return output


def logs(server: ServerProcess) -> dict[str, str]:
    server.stop()
    return {"log": server.log_text(), "audit": (server.data_dir / "zookeeper_audit.log").read_text()}


def leaks(output: dict[str, str]) -> list[str]:
    return [source for source, text in output.items() if MARK in text]


def test_no_login_puts_its_password_into_any_output_or_file(server: ServerProcess, capfd: Captured) -> None:
    output = {}
    with ExitStack() as sessions:
        for number, (scheme, credential) in enumerate(LOGINS):
            with suppress(AuthFailedError, NoAuthError):
                client = sessions.enter_context(connect_blocking(server.hosts, auth=[(scheme, credential.encode())]))
                client.set("/app", b"%d" % number)
                client.get("/anns")
            headers = [f"{scheme} {credential}"]
            if scheme == "digest":
                headers.append(f"Basic {base64.b64encode(credential.encode()).decode()}")
            for header in headers:
                with Tab(server.data_dir, header) as tab:
                    tab.ask("/api/v1/storage/app", "PUT")
                    output[f"reply to {header}"] = tab.ask("/commands/lift", "POST").body.decode()
        with Tab(server.data_dir) as tab:
            tab.ask(f"/?token={MARK}")
            for scheme in ("sasl", "digest"):
                output[f"form {scheme}"] = (tab.log_in(scheme, MARK, "").body + tab.ask("/api/about").body).decode()
        output |= all_output(server, capfd)
    output |= logs(server)
    output |= {str(path): path.read_text("latin-1") for path in server.data_dir.rglob("*") if path.is_file()}
    assert leaks(output) == []
    for source in ("log", "audit", "/api/sessions?path=/app", "/api/versions?path=/app", "inspect log []"):
        assert "(no user)" in output[source], source


def test_an_acl_from_a_bare_password_works_and_is_not_shown(server: ServerProcess, capfd: Captured) -> None:
    with connect_blocking(server.hosts, auth=[("digest", MARK.encode())]) as app:
        app.set_acl("/app", (*READ_ACL, Acl(ALL, "auth", ANN)))
        app.create("/app/heir")
        with pytest.raises(InvalidAclError):
            app.set_acl("/app", (Acl(ALL, "digest", MARK), Acl(ALL, "digest", ANN)))
        stored, _ = app.get_acl("/app")
        with Tab(server.data_dir, f"digest {SUPER}") as editor:
            shown = json.loads(editor.ask("/api/znode?path=/app").body)["acl"]
            assert editor.post("acl", path="/app", acl=shown[::-1], version=-1).status == 200
        assert app.get_acl("/app")[0] == stored[::-1]
    output = all_output(server, capfd)
    for login, words in (
        (ANN, "getAcl /app/heir"),
        (MARK, "whoami"),
        (MARK, "access /app"),
        (SUPER, "setAcl -R /app world:anyone:r --dry-run"),
    ):
        assert zkstore(["shell", "--server", server.hosts, "--auth", f"digest:{login}", *words.split()]) == 0
        output[words] = "".join(capfd.readouterr())
        assert "(no user)" in output[words]
    assert leaks(output | logs(server)) == []


def test_the_log_tells_a_wrong_password_from_an_unknown_user_and_the_client_cannot(server: ServerProcess) -> None:
    def error_of(scheme: str, credential: bytes) -> str:
        with (
            pytest.raises((AuthFailedError, NoAuthError)) as caught,
            connect_blocking(server.hosts, auth=[(scheme, credential)]) as client,
        ):
            client.get("/anns")
        return str(caught.value)

    assert error_of("sasl", b"bob:wrong") == error_of("sasl", b"nobody:wrong")
    assert error_of("digest", b"ann:wrong") == error_of("digest", b"super:wrong")
    wait_until(lambda: server.logged("127.0.0.1", "the password of 'digest:super' is wrong"))
    for cause in ("the password of 'sasl:bob' is wrong", "the user is unknown", "of 'digest:ann' is wrong"):
        assert len(server.logged("127.0.0.1", cause)) == 1, cause


def test_each_failed_login_over_http_is_audited_once(server: ServerProcess) -> None:
    def reply_to(header: str) -> tuple[object, ...]:
        with Tab(server.data_dir, header) as tab:
            return tab.ask("/api/v1/storage/anns")

    failing = ("sasl bob:wrong", "sasl nobody:wrong", "digest ann:wrong", "digest nobody:wrong", "Bearer old")
    assert {reply_to(header) for header in failing} == {reply_to(f"sasl {BOB}")}
    assert reply_to(f"digest {ANN}") == reply_to(f"digest {SUPER}")
    with Tab(server.data_dir) as tab:
        assert tab.log_in("sasl", "bob", "wrong") == tab.log_in("sasl", "nobody", "wrong")
        assert tab.log_in("digest", "super", "wrong").status == 403
        assert tab.log_in("digest", *ANN.split(":")).status == 200
    wait_until(lambda: server.logged("over HTTP from 127.0.0.1 failed: the password of 'digest:super' is wrong"))
    server.stop()
    users = ("sasl:bob", "unknown", "digest:ann", "unknown", "owner", "sasl:bob", "unknown", "digest:super")
    assert audit_lines(server, "login") == [
        f"user={user} ip=127.0.0.1 operation=login result=failure" for user in users
    ]


def test_the_audit_names_who_has_written_or_downloaded_over_http_and_from_where(server: ServerProcess) -> None:
    token = (server.data_dir / "owner-token").read_text().strip()
    with Tab(server.data_dir, f"Bearer {token}") as owner, Tab(server.data_dir, f"sasl {BOB}") as bob:
        bob.headers["X-Forwarded-For"] = "made up, 192.0.2.7"
        for tab in (owner, bob):
            tab.ask("/api/v1/storage/app", "PUT")
            tab.ask("/commands/snapshot")
    server.stop()
    assert audit_lines(server, "setData") == [
        f"user=127.0.0.1,{user} ip=127.0.0.1 operation=setData znode=/app result=success" for user in ("owner", "bob")
    ]
    assert audit_lines(server, "snapshot") == [
        "user=owner ip=127.0.0.1 operation=snapshot result=success",
        "user=sasl:bob ip=127.0.0.1 operation=snapshot forwarded_for=192.0.2.7 result=failure",
    ]
    assert server.logged("downloads a snapshot") == ["owner at 127.0.0.1 downloads a snapshot over HTTP"]
