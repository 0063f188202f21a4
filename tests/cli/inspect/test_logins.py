"""`inspect log --login`: what one login has changed."""

import json
from pathlib import Path

import pytest

from zkstore.cli.main import main
from zkstore.client import connect_blocking, digest_acl
from zkstore.model.acl import digest_id
from zkstore.testing.servers import Server

APACHE = Path(__file__).parents[3] / "data/samples/apache-3.8.0/plain/data"


@pytest.fixture(scope="module")
def server():
    with Server(super_digest=digest_id(b"super:pw"), admin_port=0) as server:
        for user in ("ann", "anna", "ann"):
            with connect_blocking(server.address) as client:
                client.create("/before-login-", sequential=True)
                client.add_auth("digest", f"{user}:pw".encode())
                client.create(f"/{user}-", b"secret", acl=digest_acl(user, "pw"), sequential=True)
        yield server


def written(capsys, *words):
    assert main(["inspect", *words, "--json"]) == 0
    printed = capsys.readouterr()
    assert "does not say" not in printed.err
    return [each["path"].rstrip("0123456789") for each in map(json.loads, printed.out.splitlines()) if "path" in each]


@pytest.mark.parametrize("is_live", [False, True])
def test_only_the_writes_of_that_login_are_listed_in_all_its_sessions(server, capsys, is_live):
    source = [server.address, "--auth", "digest:super:pw"] if is_live else [str(server.data_dir)]
    assert written(capsys, *source, "log", "--login", "digest:ann") == ["/ann-", "/ann-"]
    assert written(capsys, *source, "log", "--login", "digest:anna", "--tail", "2") == ["/anna-"]
    assert written(capsys, *source, "log", "--login", "sasl:ann") == []


def test_a_mistyped_login_does_not_read_as_no_changes(server, capsys):
    assert main(["inspect", str(server.data_dir), "log", "--login", "digest:Ann"]) == 0
    assert "no txns of exactly this login" in "".join(capsys.readouterr())


def test_it_shows_nothing_that_the_caller_could_not_see_without_it(server, capsys):
    for words in ([], ["--login", "digest:ann"]):
        assert main(["inspect", server.address, "log", "--auth", "digest:bob:pw", *words]) == 1
        assert "secret" not in "".join(capsys.readouterr())


def test_a_log_without_logins_says_that_it_cannot_tell(capsys):
    assert main(["inspect", str(APACHE), "log", "--login", "digest:ann"]) == 0
    assert "this log does not say who made" in capsys.readouterr().err


@pytest.mark.parametrize("login", ["hunter2", "role:shop", "digest:"])
def test_what_is_no_login_is_refused_without_repeating_it(server, capsys, login):
    assert main(["inspect", str(server.data_dir), "log", "--login", login]) == 2
    error = capsys.readouterr().err
    assert "give x509:SUBJECT" in error and "hunter2" not in error


@pytest.mark.parametrize("command", ["history /ann-0000000002", "blame /", "log", "deleted", "writes"])
def test_a_backup_without_history_says_how_to_get_one_that_has(server, capsys, tmp_path, command):
    backup = str(tmp_path / "hourly.zkb")
    assert main(["backup", str(server.data_dir), backup]) == 0
    main(["inspect", backup, *command.split()])
    assert "`zkstore backup --history`" in "".join(capsys.readouterr())
