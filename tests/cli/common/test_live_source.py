"""`inspect`, `export` and `restore` read a running server by its address."""

import json
import shlex
import tempfile
from pathlib import Path

import pytest

from zkstore.cli.common import live_source
from zkstore.cli.main import main
from zkstore.client import connect_blocking
from zkstore.client.history import History
from zkstore.testing.servers import Server


@pytest.fixture
def server(tmp_path, monkeypatch):
    """A server whose /app has had two values. Its token is taken for this user's."""
    monkeypatch.chdir(tmp_path)
    Path("tmp").mkdir()
    with Server(tmp_path / "data") as server, connect_blocking(server.address) as client:
        server.created_zxid = client.create_with_stat("/app", b"first")[1].czxid
        client.set("/app", b"second")
        monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "tmp"))
        yield server
        assert list(Path("tmp").iterdir()) == []


@pytest.fixture
def run(capsys):
    def run(line, code=0):
        exit_code = main(shlex.split(line))
        out, errors = capsys.readouterr()
        assert exit_code == code, errors
        return errors if code else out

    return run


def test_inspect_shows_the_tree_and_its_history(server, run):
    assert run(f"inspect {server.address} get /app") == "second\n"
    assert run(f"inspect {server.address} get /app --at {server.created_zxid}") == "first\n"
    assert "- first\n    + second\n" in run(f"inspect {server.address} history /app")
    assert json.loads(run(f"inspect {server.address} --json"))["path"] == server.address
    assert "zkstore scrub" in run(f"inspect {server.address} verify", 1)


def test_a_temporary_backup_does_not_count_as_the_servers_newest(server, run, monkeypatch):
    reported = []

    async def report(_, zxid):
        reported.append(zxid)

    monkeypatch.setattr(History, "report_backup", report)
    run(f"inspect {server.address} ls /")
    assert reported == []
    run(f"backup {server.address} kept.zkb")
    assert len(reported) == 1


def test_export_and_restore_copy_the_tree(server, run):
    lines = map(json.loads, run(f"export --format jsonl {server.address} -").splitlines())
    assert [line["data"] for line in lines if line.get("path") == "/app"] == ["second"]
    run(f"restore {server.address} restored")
    assert run("inspect restored get /app") == "second\n"
    run(f"restore {server.address} --at {server.created_zxid} --subtree /app --as /old --to {server.address}")
    assert run(f"shell --server {server.address} get /old") == "first\n"


def test_the_printed_command_brings_back_what_was_deleted(server, run):
    run(f"shell --server {server.address} delete /app")
    command = json.loads(run(f"inspect {server.address} deleted --json"))["command"]
    run(command.removeprefix("zkstore "))
    assert run(f"shell --server {server.address} get /app") == "second\n"


@pytest.mark.parametrize("how", ["flag", "variable", "profile"])
def test_the_login_for_the_target_never_reaches_another_source(server, run, monkeypatch, tmp_path, how):
    logins = []
    job_for = live_source.job_for

    def noting(login, *arguments, **keywords):
        logins.extend(scheme for scheme, _ in login.auth)
        return job_for(login, *arguments, **keywords)

    monkeypatch.setattr(live_source, "job_for", noting)
    Path("profile.toml").touch(0o600)
    Path("profile.toml").write_text('auth="digest:production:secret"')
    flags = {"flag": "--auth digest:production:secret", "variable": "", "profile": "--profile ."}[how]
    if how == "variable":
        monkeypatch.setenv("ZKSTORE_AUTH", "digest:production:secret")
    with Server(tmp_path / "target") as target:
        run(f"restore {server.address} --subtree /app --to {target.address} {flags}")
        assert run(f"shell --server {target.address} get /app") == "second\n"
    assert "digest" not in logins
    assert "you may not back up" in run(f"restore {server.address} --subtree /app --to {server.address} {flags}", 1)
    assert "digest" in logins


def test_a_stranger_has_only_the_rights_of_a_backup(server, run):
    assert "you may not back up this server" in run(f"inspect --auth digest:eve:x {server.address} ls /", 1)


def test_the_variable_with_logins_concerns_a_server_and_no_file(server, run, monkeypatch):
    run(f"backup {server.address} copy.zkb")
    monkeypatch.setenv("ZKSTORE_AUTH", "digest:eve:x")
    assert "you may not back up this server" in run(f"inspect {server.address} ls /", 1)
    monkeypatch.setenv("ZKSTORE_AUTH", "password")
    assert run("inspect copy.zkb get /app") == "second\n"
    run("export copy.zkb copy.jsonl --format jsonl")
    assert "ZKSTORE_AUTH, line 1" in run(f"inspect {server.address} ls /", 1)


def test_a_path_that_exists_wins_and_a_time_is_no_port(server, run):
    Path(server.address).mkdir()
    assert "this directory is empty" in run(f"inspect {server.address}", 1)
    assert "no such file" in run("inspect monday-14:00", 1)
    assert "are for a running server" in run("inspect data --auth digest:a:b", 1)
    assert "without /app" in run("inspect 127.0.0.1:2181/app", 1)
