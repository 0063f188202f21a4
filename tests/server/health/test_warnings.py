"""A server's warnings: when they begin and end, who learns what, and how often they are logged."""

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest

from tests import small_disk
from tests.authority import Authority, parts
from tests.server.health.znode_writes import put
from tests.waiting import wait_until
from tools.harness.turns import SteppingClock
from zkstore.cli import status
from zkstore.client import Acl, connect_blocking
from zkstore.client.session.connection import dial_tls
from zkstore.common.clock import wall_ms
from zkstore.control import local_servers
from zkstore.control.status.query import ONLY_TLS
from zkstore.model.acl import ALL, SUPER, digest_id
from zkstore.model.tree import Tree
from zkstore.net.tls.certificates import Certificates, TlsSettings
from zkstore.replica.replica import Replica
from zkstore.replica.settings import ReplicaSettings
from zkstore.server.config.config import Config
from zkstore.server.health.warnings import NAMED_MAX, Warnings, expiry_warnings
from zkstore.storage import backup_markers
from zkstore.storage.disk_space import DiskSpace
from zkstore.testing.servers import Server

HOUR_MS = 3_600_000


def without_server(data_dir: Path, **settings: Any) -> tuple[Replica, Warnings]:
    replica = Replica(
        Tree.new(),
        ReplicaSettings(),
        now_ms=0,
        time_ms=wall_ms(),
        last_crc=0,
        clock=SteppingClock(),
        make_password=bytes,
    )
    config = Config(data_dir=data_dir, frame_bytes_max=2000, **settings)
    return replica, Warnings(replica, lambda: config)


def get(server: Server, path: str, authorization: str = "ip") -> str:
    url = (server.data_dir / "owner-link").read_text().partition("/?")[0]
    with urlopen(Request(url + path, headers={"Authorization": authorization})) as response:
        return str(response.read().decode())


def status_of(server: Server, capsys: pytest.CaptureFixture[str], code: int = 0) -> str:
    [found] = [each for each in local_servers.running() if each.data_dir == server.data_dir]
    assert status.main([f"127.0.0.1:{min(found.addresses.client_ports)}"]) == code
    return capsys.readouterr().out


@pytest.mark.parametrize(
    ("hours", "age_hours", "warns"),
    [
        (None, None, False),
        (None, 47, False),
        (None, 49, True),
        (3, None, True),
        (3, 2, False),
        (3, 4, True),
        (3, -100, True),  # The clock was wrong when the backup was made.
        (0, 1000, False),
    ],
)
def test_a_backup_is_missed_if_one_was_made_or_asked_for(
    tmp_path: Path, hours: int | None, age_hours: int | None, warns: bool
) -> None:
    if age_hours is not None:
        (tmp_path / "lock").touch()
        backup_markers.write_last_backup(tmp_path)
    replica, warnings = without_server(tmp_path, backup_warning_hours=hours)
    replica.time_ms += (age_hours or 0) * HOUR_MS
    assert warnings.counts()["backup"] == warns


def test_a_backup_period_of_one_hour_is_in_the_singular(tmp_path: Path) -> None:
    _, warnings = without_server(tmp_path, backup_warning_hours=1)
    assert warnings.current(None)[0].message.endswith("expects one every 1 hour")


def test_a_warning_is_logged_once_a_day_and_many_are_spread_out(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    replica, warnings = without_server(tmp_path)
    for number in range(NAMED_MAX + 2):
        put(replica.tree, b"/%d" % number, 1500 + number)
    list(warnings.large_znodes.scan())
    *named, rest = warnings.current((SUPER,))
    assert [each.path for each in named] == [f"/{number}" for number in range(NAMED_MAX + 1, 1, -1)]
    assert (rest.path, rest.znodes) == (None, 2)

    logged = []
    for replica.now_ms in (0, 1_000, 60_000, 120_000, 23 * HOUR_MS, 24 * HOUR_MS):
        caplog.clear()
        warnings.log()
        logged.append(len(caplog.messages))
    assert logged == [10, 0, 10, 1, 0, 10]


@pytest.mark.thorough
def test_large_znodes_are_found_at_the_start_and_named_only_to_their_readers(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture
) -> None:
    alice = [Acl(ALL, "digest", digest_id(b"alice:pw"))]
    with Server(tmp_path / "data", admin_port=0, frame_bytes_max=20_000, four_letter_words="mntr") as server:
        with connect_blocking(server.address, auth=[("digest", b"alice:pw")]) as client:
            client.create("/open", bytes(16_000))
            client.create("/secret", bytes(17_000), acl=alice)
            client.create("/secret/below")
            for number in range(4):
                client.create(f"/secret/below/{number:04000d}")
        server.restart()

        def seen(authorization: str) -> list[tuple[str, str | None, int | None]]:
            listed = json.loads(get(server, "/commands/warnings", authorization))["warnings"]
            return [(each["kind"], each["path"], each["size_bytes"]) for each in listed]

        wait_until(lambda: "the list of children of /secret/below has 16,016 bytes" in caplog.text)
        assert seen("digest alice:pw") == [
            ("large_value", "/secret", 17_000),
            ("large_value", "/open", 16_000),
            ("large_list", "/secret/below", 16_016),
        ]
        assert seen("digest alice:guess") == [
            ("large_value", "/open", 16_000),
            ("large_value", None, None),
            ("large_list", None, None),
        ]
        metrics = get(server, "/metrics")
        assert 'zkstore_warnings{kind="large_value"} 2.0' in metrics
        assert "secret" not in metrics + get(server, "/commands/warnings") + get(server, "/commands/monitor")
        assert "\nwarning: the value of /secret has 17,000 bytes" in status_of(server, capsys)

        with pytest.MonkeyPatch.context() as patch:  # as from another machine
            patch.setattr(local_servers, "running", list)
            assert status.main([server.address]) == 0
        remote = capsys.readouterr().out
        assert "\nwarning: values near jute.maxbuffer, where clients fail: 2;" in remote
        assert "add hash,dirs to 4lw.commands.whitelist" in remote
        assert "secret" not in remote

        with connect_blocking(server.address, auth=[("digest", b"alice:pw")]) as client:
            client.set("/open", b"")
            client.delete("/secret", recursive=True)
        assert seen("digest alice:pw") == []


@pytest.mark.thorough
def test_a_certificate_is_named_at_all_its_ports_until_it_is_renewed(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    authority = Authority(tmp_path / "tls")
    expiry = datetime.now(UTC) + timedelta(days=5)
    file = authority.server("soon", not_after=expiry)
    tls = {"tls_certificate_file": file, "tls_ca_file": authority.ca_file, "admin_force_https": True}
    tls |= {"metrics_secure_port": 0, "metrics_host": "127.0.0.1", "metrics_certificate_file": file}
    with Server(
        tmp_path / "data", client_port=-1, secure_client_host="127.0.0.1", secure_client_port=0, admin_port=0, **tls
    ) as server:
        shown = status_of(server, capsys)
        assert "runs standalone" in shown
        assert f"expires at {expiry:%Y-%m-%d %H:%M} UTC; renew it for the client, admin and metrics ports" in shown

        authority.server("renewed").rename(file)
        server.run(lambda service: service.reload())
        expiries = server.run(lambda service: service.view.warnings.expiries())
        assert expiries["client"].time_ms > wall_ms() + 1000 * HOUR_MS
        assert "client" not in status_of(server, capsys).partition("renew it for")[2]


def test_status_opens_a_local_tls_port_with_the_servers_certificate_or_says_that_it_needs_one(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    authority = Authority(tmp_path / "tls")
    tls = {"tls_certificate_file": authority.server_file, "tls_ca_file": authority.ca_file}
    with Server(
        tmp_path / "data", client_port=-1, secure_client_host="127.0.0.1", secure_client_port=0, **tls
    ) as server:
        assert "runs standalone" in status_of(server, capsys)
        authority.server_file.unlink()
        shown = status_of(server, capsys, code=1)
    assert ONLY_TLS.text in shown


@pytest.mark.thorough
@pytest.mark.parametrize(("name", "setting"), [("data", "dataDir"), ("log", "dataLogDir")])
def test_a_disk_that_fills_is_a_warning_and_then_a_fault(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], name: str, setting: str
) -> None:
    with small_disk.small_disk(tmp_path, 20) as disk:
        data_dir, log_dir = (disk / each if each == name else tmp_path / each for each in ("data", "log"))
        with Server(data_dir, data_log_dir=log_dir, admin_port=0) as server:
            assert "warning" not in status_of(server, capsys)
            (disk / "other").write_bytes(bytes(DiskSpace.at(disk).free_bytes - (3 << 20)))
            wait_until(lambda: 'zkstore_warnings{kind="disk"} 1' in get(server, "/metrics"))
            assert f"warning: the disk of {setting} is low on space: 3.0 MiB of 20 MiB" in status_of(server, capsys)
            ballast = small_disk.fill(disk)
            wait_until(lambda: f'zkstore_disk_free_bytes{{disk="{name}"}} 0' in get(server, "/metrics"))
            assert status_of(server, capsys, 1).count(f"the disk of {setting} is full") == 1
            ballast.unlink()
            wait_until(lambda: 'zkstore_faults{kind="disk"} 0' in get(server, "/metrics"))


@pytest.mark.thorough
def test_a_client_is_named_while_it_is_connected_with_a_certificate_that_expires(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    authority, expiry = Authority(tmp_path / "tls"), datetime.now(UTC) + timedelta(days=5)
    tls = {"tls_certificate_file": authority.server_file, "tls_ca_file": authority.ca_file}
    soon = authority.workload("soon", "spiffe://example.org/shop", not_after=expiry)
    with Server(tmp_path / "data", port_unification=True, admin_port=0, **tls) as server:

        def connect(file: Path) -> Any:
            return connect_blocking(server.address, dial=dial_tls(authority.client_context(file)))

        with connect(soon), connect(authority.client("billing")):
            with connect(soon):
                shown = status_of(server, capsys)
            assert shown.count("warning") == 1
            assert f"the client spiffe://example.org/shop expires at {expiry:%Y-%m-%d %H:%M} UTC" in shown
            [public] = json.loads(get(server, "/commands/warnings"))["warnings"]
            assert (public["kind"], "shop" in public["message"]) == ("certificate", False)
        wait_until(lambda: "warning" not in status_of(server, capsys))
        with connect(authority.client_of_intermediate("mail", expiry)):
            assert f"expires at {expiry:%Y-%m-%d %H:%M} UTC; give it a new one" in status_of(server, capsys)


def test_a_revocation_list_and_a_second_authority_are_warned_of_beside_the_certificate(tmp_path: Path) -> None:
    authority, now = Authority(tmp_path), datetime.now(UTC)
    first, second, third = (now + timedelta(days=days) for days in (30, 32, 34))
    other = authority.server("other", not_after=first).read_bytes()
    authority.ca_file.write_bytes(authority.ca_file.read_bytes() + parts(other)[1])
    revoked = authority.revoke(authority.client("shop"), until=second)
    settings = TlsSettings(authority.server("own", not_after=third), ca_file=authority.ca_file, crl_file=revoked)

    def warned(on_day: int, days: int) -> list[str]:
        found = expiry_warnings({"client": Certificates(settings)}, wall_ms() + on_day * 24 * HOUR_MS, days)
        return [each.message.partition(" OU=")[0] for each in found]

    assert warned(0, 21) == []
    assert warned(20, 21) == ["the trusted authority", "the revocation list of", "the certificate"]
    assert warned(33, 0) == ["the revocation list of"]
