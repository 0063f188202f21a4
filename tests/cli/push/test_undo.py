"""`zkstore push` after an undo, and the history and the diff of a pushed folder."""

import shlex
from pathlib import Path

import pytest

from tests.cli.push.steps import offered, write
from zkstore.cli.main import main
from zkstore.client import connect_blocking
from zkstore.deploy.formats import listing
from zkstore.testing.servers import Server

PUSH = "push config /shop --apply"


@pytest.fixture
def server(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with Server(tmp_path / "data", history_enabled="true") as server:
        monkeypatch.setenv("ZKSTORE_SERVER", server.address)
        yield server


@pytest.fixture
def client(server):
    with connect_blocking(server.address) as client:
        yield client


@pytest.fixture
def run(server, capsys):
    def run(line, code=0, **files):
        write(Path("config"), files)
        result = main(shlex.split(line))
        said = "".join(capsys.readouterr())
        assert result == code, said
        return said

    return run


@pytest.fixture
def undo_write_of(run, server, client):
    return lambda path: run(f"undo data --txn {client.exists(path).mzxid:#x} --to {server.address} --apply")


@pytest.mark.parametrize("flags", ["", "--merge a"])
def test_an_undone_push_does_not_come_back_by_itself(run, undo_write_of, flags):
    for data in (b"1", b"bad"):
        run(f"{PUSH} {flags}", a=data)
    assert "--overwrite" not in undo_write_of("/shop/a")
    assert "rewritten by an undo" in run(f"{PUSH} {flags}", 1)
    for data in (b"1", b"2"):
        run(f"{PUSH} {flags}", a=data)


def test_the_undo_of_an_edit_names_the_overwrite_for_the_next_push(run, client, undo_write_of):
    run(PUSH, a=b"1")
    client.set("/shop/a", b"bad")
    said = undo_write_of("/shop/a")
    run(PUSH, 1, a=b"2")
    run(f"{PUSH} {' '.join(offered(said))}")
    client.create("/shop/own", b"1")
    client.set("/shop/own", b"2")
    assert "--overwrite" not in undo_write_of("/shop/own")


def test_a_push_can_be_undone_after_a_later_one_to_the_same_folder(run, client, undo_write_of):
    run(PUSH, a=b"1", b=b"1")
    run(PUSH, a=b"bad")
    run(PUSH, b=b"2")
    undo_write_of("/shop/a")
    assert [client.get(f"/shop/{name}")[0] for name in "ab"] == [b"1", b"2"]
    run(PUSH, 1)


def test_a_folder_that_an_undo_makes_a_file_again_loses_its_mark(run, client, undo_write_of):
    run(PUSH, a=b"1", b=b"1")
    Path("config/a").unlink()
    run(f"{PUSH} --overwrite 0x7fffffffffff", **{"a/x": b"1"})
    run(PUSH, b=b"2")
    undo_write_of("/shop/a/x")
    assert [client.get(f"/shop/{name}")[0] for name in "ab"] == [b"1", b"2"]
    assert listing.parse("/shop", client.get("/shop")[0]).marks["a"] == listing.NO_MARK


def test_two_pushes_can_be_undone_one_after_the_other(run, client, undo_write_of):
    run(f"{PUSH} --label v1", a=b"1", b=b"1")
    run(f"{PUSH} --label v2", a=b"bad")
    run(f"{PUSH} --label v3", b=b"bad")
    undo_write_of("/shop/b")
    undo_write_of("/shop/a")
    assert [client.get(f"/shop/{name}")[0] for name in "ab"] == [b"1", b"1"]
    assert listing.parse("/shop", client.get("/shop")[0]).header.label == "v1"
    run(PUSH, 1)


@pytest.mark.parametrize("later", ["a", "d/a"])
def test_a_push_that_added_a_file_can_be_undone_after_one_that_changed_another(run, client, undo_write_of, later):
    run(PUSH, **{"a": b"1", "d/a": b"1"})
    run(PUSH, added=b"bad")
    run(PUSH, **{later: b"2"})
    undo_write_of("/shop/added")
    assert listing.decode("/shop", client.get("/shop")[0]) == set(client.children("/shop")) == {"a", "d"}
    assert client.get(f"/shop/{later}")[0] == b"2"
    assert "rewritten by an undo" in run(PUSH, 1)


@pytest.mark.parametrize("changes_acl", [False, True])
def test_an_undo_drops_neither_a_later_name_nor_a_later_acl(run, server, client, changes_acl):
    run(PUSH, **{"d/a": b"1"})
    run(PUSH, added=b"bad")
    run(PUSH, **{"d/a" if changes_acl else "later": b"2"})
    if changes_acl:
        run("shell setAcl /shop ip:127.0.0.1:cdrwa")
    zxid = client.exists("/shop/added").mzxid
    assert "/shop was changed" in run(f"undo data --txn {zxid:#x} --to {server.address} --apply", 1)


def test_an_undo_does_not_drop_the_group_that_a_later_push_has_named(run, client, undo_write_of):
    run(PUSH, a=b"1")
    run(PUSH, added=b"bad")
    run(f"{PUSH} --report /hosts --wait 0", a=b"2")
    undo_write_of("/shop/added")
    assert client.children("/shop") == ["a"]
    assert listing.parse("/shop", client.get("/shop")[0]).header.group == "/hosts"


def test_an_undo_looks_through_a_first_naming_and_keeps_it(run, client):
    for data in (b"1", b"2"):
        run(PUSH, a=data)
    assert "0 of 2 hosts" in run(f"{PUSH} --report /hosts --wait 2 --timeout 1ms", 1, a=b"3")
    run("undo /shop --apply")
    assert client.get("/shop/a")[0] == b"1"
    assert "0 of 2 hosts" in run("hosts /shop", 1)


def test_the_undo_of_a_folders_first_listing_2_claims_neither_the_undone_nor_a_kept_file(run, client, undo_write_of):
    client.transaction().create("/shop", listing.encode("ab")).create("/shop/a", b"1").create("/shop/b", b"1").commit()
    client.set("/shop/b", b"program")
    run(f"{PUSH} --merge b --keep {client.exists('/shop/b').mzxid:#x}", a=b"bad", b=b"1")
    undo_write_of("/shop/a")
    said = run(PUSH, 1)
    assert "/shop/a has another value" in said
    assert "/shop/b has another value" in said
    run(f"{PUSH} {' '.join(offered(said))}")


def test_a_folders_history_shows_the_names_that_came_and_went(run):
    run(PUSH, a=b"1")
    Path("config/a").unlink()
    run(f"{PUSH} --delete", b=b"1")
    lines = [line.strip() for line in run("inspect data history /shop").splitlines()]
    assert lines[-3:] == ["a pushed folder's listing; each file has a history of its own", "- a", "+ b"]


def test_a_diff_compares_only_the_names_of_two_listings(run, server, client, tmp_path):
    run(f"{PUSH} --label staging --merge a", **{"a": b"1", "d/a": b"1"})
    with Server(tmp_path / "production") as production:
        push, diff = f"{PUSH} --server {production.address}", f"diff {server.address} {production.address}"
        run(push)
        run(diff)
        assert "~ /shop  (data, stat)" in run(f"{diff} --stat", 1)
        run(push, **{"d/b": b"1"})
        run("shell setAcl /shop ip:127.0.0.1:cdrwa")
        assert run(diff, 1).splitlines()[:3] == ["~ /shop  (acl)", "~ /shop/d  (data)", "+ /shop/d/b"]
