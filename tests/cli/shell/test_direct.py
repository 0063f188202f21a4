"""`get`, `put`, `rm`, `ls`, `tree` and `watch`, with and without the word `shell`."""

import json
import shlex
import signal
import subprocess
import sys

import pytest

from zkstore.cli.main import main
from zkstore.client import connect_blocking
from zkstore.testing.servers import Server

ANN = "--auth digest:ann:secret"


@pytest.fixture
def server(tmp_path, monkeypatch):
    with Server(tmp_path / "data", history_enabled="true") as server:
        monkeypatch.setenv("ZKSTORE_SERVER", server.address)
        yield server


@pytest.fixture
def run(server, capfd):
    def run(line, code=0):
        try:
            exit_code = main(shlex.split(line))
        except SystemExit as leaving:
            exit_code = leaving.code
        out, errors = capfd.readouterr()
        assert exit_code == code, errors
        return out + errors if code else out

    return run


def test_rm_deletes_one_znode_at_once_and_a_subtree_only_with_apply(run, server):
    for path in ("/a/b/c", "/a/b/d", "/a/e"):
        run(f"put {path} 1")
    run("rm /a/e -v 7", code=1)
    run("rm /a/e -v 0")
    assert "does not exist" in run("rm /a/e", code=1)
    assert "/a has children, so nothing was deleted; -r previews" in run("rm /a --apply", code=1)
    with connect_blocking(server.address) as client, client.lock("/a/lock"):
        preview = run("rm -r /a")
        assert "live ephemerals are deleted" in preview
        assert preview.endswith("would delete 6 znodes; nothing was done. To delete them, add --apply\n")
    assert json.loads(run("rm -R /a/b --json"))["count"] == 3
    assert json.loads(run("rm -r /a/b --apply --json")) == 3
    assert "b" not in run("ls /a")


@pytest.mark.parametrize(
    ("words", "code"), [("/a/", 2), ("''", 2), ("a", 2), ("/a /b", 2), ("/a -v 0", 2), ("/", 1), ("/zookeeper", 1)]
)
def test_rm_refuses_a_path_that_an_unset_variable_or_a_slip_has_made(run, words, code):
    run("put /a/b 1")
    run(f"rm -r {words} --apply", code=code)
    assert run("get /a/b") == "1\n"


def test_put_creates_a_deep_key_in_one_txn_and_then_sets_it(run, tmp_path):
    assert json.loads(run("put /a/b/c 1 --json"))["created"] == ["/a", "/a/b", "/a/b/c"]
    assert len({each["stat"]["czxid"] for each in json.loads(run("tree /a --data --json"))}) == 1
    (tmp_path / "file").write_text("x\ny\n")
    assert json.loads(run(f"put /a/b/c --file {tmp_path}/file --json"))["created"] == []
    assert run("get /a/b/c --raw") == "x\ny\n"


def test_put_with_a_version_writes_only_over_that_version(run):
    assert "Node does not exist" in run("put /a 1 --version 0", 1)
    run("put /a 1")
    run(f"put /a 2 --version {json.loads(run('get /a --json'))['stat']['version']}")
    assert "/a does not have version 0, so nothing was written" in run("put --version 0 /a 3", 1)
    assert "at least 0" in run("put /a 3 --version -1", 2)
    assert run("get /a --raw") == "2"


def test_put_names_a_missing_chroot(run, server):
    assert "the chroot /none does not exist" in run(f"put /a 1 --server {server.address}/none", 1)


def test_put_takes_a_dash_for_a_mistaken_pipe(run, tmp_path):
    run("put /a 1")
    assert "--file -" in run("put /a -", 2)
    assert run("get /a --raw") == "1"
    (tmp_path / "dash").write_text("-")
    run(f"put /a --file {tmp_path}/dash")
    assert run("get /a --raw") == "-"


def test_put_stores_an_at_sign_before_a_files_name_as_it_is(run, tmp_path):
    (tmp_path / "file").touch()
    run(f"put /a @{tmp_path}/file")
    assert run("get /a --raw") == f"@{tmp_path}/file"


def test_locks_shows_a_holder_as_the_shell_does(run, server):
    with connect_blocking(server.address) as client, client.lock("/locks/job", name="nightly"):
        assert "nightly" in run("locks")
        assert run("locks /locks --json") == run("shell locks /locks --json")


def test_put_opens_nothing(run):
    run(f"put /private/a 1 --acl auth::cdrwa {ANN}")
    run(f"put /private/b/c 2 {ANN}")
    for line in ("ls /private", "ls /private/b", "get /private/b/c", "put /private/a 3"):
        assert "Insufficient permission" in run(line, 1)
    run(f"put /private/a 4 --acl auth::cdrwa {ANN}")
    run(f"shell create /shown '' world:anyone:r,auth::cdrwa {ANN}")
    assert "needs --acl" in run(f"put /shown/key secret {ANN}", 1)
    assert "everybody may read it" in run(f"put /shown secret --acl auth::cdrwa {ANN}", 1)
    assert run("tree /shown --data") == "/shown\n"


def test_tree_shows_values_and_names_what_it_cannot_read(run):
    for words in ("/a/b-2 two", "/a/b/c 'x\ny'", "/a top"):
        run(f"put {words}")
    assert run("tree /a --data") == "/a  top\n├── b\n│   └── c  x\\ny\n└── b-2  two\n"
    run(f"put /a/b/secret 1 --acl auth::cdrwa {ANN}")
    assert run("tree /a --data --depth 1") == "/a  top\n├── b\n└── b-2  two\n"
    assert run("tree /a --data", 1).endswith("two\nInsufficient permission : /a/b/secret\n")
    assert run("tree /none --data", 1) == "Node does not exist: /none\n"


@pytest.mark.parametrize(
    "line",
    [
        "get /a --json --server {}",
        "get --server={} --json /a",
        "--json -server {} get /a",
        "shell get /a --server {} --json",
        "shell --server {} get --json -s /a",
    ],
)
def test_options_may_come_before_or_after_the_command(run, server, monkeypatch, line):
    run("put /a -- --json")
    monkeypatch.setenv("ZKSTORE_SERVER", "127.0.0.1:1")
    assert json.loads(run(line.format(server.address)))["data"] == "--json"


@pytest.mark.parametrize("command", ["put", "shell put", "shell create", "shell set"])
@pytest.mark.parametrize("value", ["--server=127.0.0.1:1", "--auth-file=/none", "--file=/none"])
def test_a_value_never_names_a_server_or_a_file(run, command, value):
    assert "put -- before it" in run(f"{command} /a {value}", 2)


@pytest.mark.parametrize(
    ("line", "way"),
    [
        ("shell del /a", "did you mean delete?"),
        ("del /a", "zkstore rm /PATH"),
        ("shell cp /a /b", "/TO --file -"),
        ("shell multi", "zkstore push"),
        ("shell edit /a", "--file FILE"),
        ("shell get /a --server", "expected one argument"),
        ("get /a --endpoints x", "did you mean --server?"),
        ("put /a", "an argument is missing"),
    ],
)
def test_a_guess_leads_to_the_way(run, line, way):
    assert way in run(line, 2)


@pytest.mark.parametrize(("flags", "extra"), [("--data", {"data": "2"}), ("-R --from 1", {})])
def test_watch_goes_on_in_a_new_session_until_ctrl_c(server, flags, extra):
    with connect_blocking(server.address) as client:
        client.create("/a", b"1")
        command = [sys.executable, "-m", "zkstore", "watch", "/a", "--json", *flags.split()]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as watch:
            try:
                assert json.loads(watch.stdout.readline())["path"] == "/a"
                (session_id,) = set(server.sessions) - {client.session_id}
                server.expire(session_id)
                zxid = client.set("/a", b"2").mzxid
                event = {"type": "NodeDataChanged", "path": "/a", "zxid": zxid}
                assert json.loads(watch.stdout.readline()) == event | extra
            finally:
                watch.send_signal(signal.SIGINT)
        assert watch.returncode == 0
