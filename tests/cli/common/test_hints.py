"""A newcomer's guess works, or leads to the nearest safe way."""

import re
import shlex
from collections.abc import Callable
from pathlib import Path

import pytest

from tools.harness.servers.under_test import CHECKOUT
from zkstore.cli.main import main
from zkstore.cli.serve.flags import parse_flags
from zkstore.cli.serve.program import _explain
from zkstore.client import connect_blocking
from zkstore.errors import ConfigError
from zkstore.testing import Server

Run = Callable[..., str]


@pytest.fixture
def run(capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    monkeypatch.chdir(tmp_path)
    Path("apache").symlink_to(CHECKOUT / "data/samples/apache-3.8.0/plain/data")

    def run(line: str, code: int = 0) -> str:
        try:
            exit_code: object = main(shlex.split(line))
        except SystemExit as leaving:
            exit_code = leaving.code
        out, errors = capsys.readouterr()
        assert exit_code == code, errors
        return errors if code else out

    return run


@pytest.mark.parametrize(
    ("typed", "way"),
    [
        ("init localhost --out one", "did you mean --output?"),
        ("pull /shop config", "zkstore follow /PATH DIR --once"),
        ("clients", "zkstore top --clients"),
        ("prune snaps", "Delete nothing in a data directory"),
        ("snapshot list", "zkstore inspect DIR snapshots"),
        ("config set log-level debug", "restart the server"),
        ("config", "zkstore shell config"),
        ("list /app", "zkstore ls /"),
        ("restart --rolling", "--ok-to-stop"),
        ("repair data", "--repair-to NEWDIR"),
        ("resume", "zkstore manual resume"),
        ("serve --password x", "--require-sasl true"),
        ("serve --session-timeout 5", "--help-all explains --session-timeout-ms-m"),
        ("status --path /a", "it has --help, "),
        ("status --jsno", "did you mean --json?"),
        ("crash-test . --fault disk-full", "Server.disk_full()"),
        ("crash-test -- python app.py", "zkstore sweep -- COMMAND"),
        ("backup a b --path /app", "whole tree"),
        ("inspect a export /app --format json", "zkstore export --format jsonl a -"),
        ("inspect a restore /app", "zkstore restore a NEWDIR"),
        ("init upgrade", "did you mean --upgrade?"),
        ("init --valid-for 90d", "add --renew"),
        ("init --plain-port", "clientPort=2181"),
        ("follow config /shop", "PATH comes first"),
        ("ls /a --recursive", "zkstore ls -R /"),
        ("tree /a -L 2", "did you mean --depth?"),
        ("backup snaps/", "names a directory"),
    ],
)
def test_a_wrong_guess_names_the_nearest_way_and_writes_nothing(run: Run, typed: str, way: str) -> None:
    assert way in run(typed, 2)
    assert list(Path().iterdir()) == [Path("apache")]


@pytest.mark.parametrize("source", ["my a.zkb", "apache", "apache/version-2/snapshot.4e"])
def test_data_in_the_place_of_settings_is_restored_as_advised(run: Run, source: str) -> None:
    run("backup apache 'my a.zkb'")
    error = ConfigError("wrong settings")
    run(re.findall("`zkstore (restore .*?)`", _explain(error, Path(source)))[0])
    assert _explain(error, Path("NEWDIR")).endswith("`--data-dir NEWDIR`")
    Path("zoo.cfg").write_text("clientPort=x")
    assert _explain(error, Path("zoo.cfg")) == "wrong settings"


def test_a_word_like_a_subcommand_names_a_backup_only_as_a_path(run: Run) -> None:
    assert "write ./list" in run("backup list a.zkb", 2)
    run("backup apache ./list")
    run("backup list a.zkb")


def test_init_says_which_option_does_nothing_for_an_ensemble_that_exists(run: Run) -> None:
    run("init zk1 --plain-port --program /opt/zkstore")
    assert "clientPort=2181" in run("init zk1 --plain-port", 1)
    assert "an ensemble is here already" in run("init zk1 --program /opt/zkstore", 1)
    assert "--valid-for had no effect" in run("init --upgrade --valid-for 90d")
    assert "--valid-for had no effect" not in run("init --client shop --valid-for 90d")


def test_a_folder_of_backups_leads_to_one_of_them(run: Run) -> None:
    Path("snaps").mkdir()
    run("backup apache snaps/a.zkb")
    assert "the last one written is snaps/a.zkb" in run("inspect snaps", 1)


def test_tail_shows_the_last_txns(run: Run) -> None:
    assert run("inspect apache log --tail 5").splitlines() == run("inspect apache log").splitlines()[-5:]


def test_obvious_synonyms_of_options_are_accepted() -> None:
    assert parse_flags(["--port", "5"], "serve", None).client_port == "5"


@pytest.mark.parametrize("command", ["inspect apache ls /", "backup apache a.zkb"])
def test_a_guess_at_an_option_for_the_format_leads_to_json(run: Run, command: str) -> None:
    assert "did you mean --json?" in run(f"{command} --format json", 2)


def test_a_test_server_accepts_synonyms_and_explains_what_it_lacks() -> None:
    with Server() as server:
        with connect_blocking(server.address):
            (session_id,) = server.sessions
            server.expire_session(session_id)
            assert session_id not in server.sessions
        server.kill()
        assert not server.is_running
        with pytest.raises(AttributeError, match="restore=FILE"):
            server.snapshot()  # type: ignore[attr-defined]


def test_a_failed_scrub_of_a_directory_says_how_to_name_a_server(run: Run) -> None:
    Path("127.0.0.1:1").mkdir()  # This name needs no look-up.
    assert "name the server as HOST:PORT" in run("scrub --compact 127.0.0.1:1", 1)


def test_a_diff_of_a_folder_of_files_leads_to_a_preview_of_push(run: Run) -> None:
    Path("config").mkdir()
    Path("config/app.conf").touch()
    assert "run `zkstore push config /no/such/folder`, which writes nothing" in run("diff config /no/such/folder", 2)
    assert "push" not in run("diff apache /no/such/folder", 2)
