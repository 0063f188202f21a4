"""Members that differ in whom they admit are a fault."""

import json
import socket
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from tests.authority import Authority
from tests.waiting import DEADLINE_S, wait_until
from zkstore.cli import status
from zkstore.server.access import authentication
from zkstore.server.config.config import Config
from zkstore.server.health.access_rules import differences, fingerprints
from zkstore.testing.servers import Ensemble


def rules_of(**settings: Any) -> dict[str, str]:
    config = Config(data_dir=Path("data"), **settings)
    return fingerprints(config, authentication.load(config))


@pytest.mark.parametrize(
    ("settings", "rules"),
    [
        ({"super_digest": "super:other"}, ["SUPER"]),
        ({"sasl_passwords": (("bob", "builder"),)}, ["USERS"]),
        ({"enforce_auth": True, "enforce_auth_schemes": frozenset({"digest"})}, ["LOGIN"]),
        ({"skip_acl": True}, ["ACL"]),
        ({"client_port": 2182, "tick_ms": 100}, []),
    ],
)
def test_only_access_settings_count_and_an_older_member_is_left_out(settings: dict[str, Any], rules: list[str]) -> None:
    found = differences({1: rules_of(), 2: rules_of(**settings), 3: rules_of(), 4: {}})
    assert found == {rule: [[1, 3], [2]] for rule in rules}


def test_tls_files_count_by_whom_they_name(tmp_path: Path) -> None:
    ours, theirs = Authority(tmp_path / "ours"), Authority(tmp_path / "theirs")
    shop, trusted = ours.client("shop"), tmp_path / "trusted.pem"

    def rules_with(revoked: Path, *authorities: Authority) -> dict[str, str]:
        trusted.write_bytes(b"".join(each.ca_file.read_bytes() for each in authorities))
        files = {"tls_certificate_file": ours.server("own"), "tls_ca_file": trusted, "tls_crl_file": revoked}
        return rules_of(secure_client_port=2281, **files)

    first = rules_with(ours.revoke(shop), ours, theirs)
    assert rules_with(ours.revoke(shop, until=datetime(2100, 1, 1, tzinfo=UTC)), theirs, ours) == first
    assert list(differences({1: first, 2: rules_with(ours.revoke(ours.client("other")), ours)})) == ["CA", "CRL"]


@pytest.mark.heavy
def test_status_fails_until_all_members_have_dropped_a_user(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with Ensemble(3, tmp_path, sasl_passwords="bob=builder,eve=gone") as ensemble:
        address, wait = ensemble.servers[1].address, ("--wait", f"{DEADLINE_S}s")

        def drop_user(number: int) -> None:
            sasl = ensemble.servers[number].run(lambda service: service.replica.settings.sasl)
            assert sasl is not None and isinstance(sasl.passwords, dict)
            del sasl.passwords["eve"]  # A reload also changes them in place.

        drop_user(1)
        drop_user(2)
        cause = "the SASL users or their passwords (java.security.auth.login.config): servers 1 and 2 versus server 3"
        wait_until(lambda: status.main([address]) == 1 and cause in capsys.readouterr().out)
        assert status.main([address, "--ok-to-stop", "3", *wait]) == 0
        with socket.create_connection(("127.0.0.1", int(address.rpartition(":")[2]))) as caller:
            caller.sendall(b"hlth\n")
            with caller.makefile() as reply:
                assert not any("rules" in each for each in json.load(reply)["servers"])
        drop_user(3)
        assert status.main([address, *wait]) == 0
