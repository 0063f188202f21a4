"""A znode's versions match its record after every txn. Also covers the lifetimes of sessions."""

from pathlib import Path

import pytest

from tests.offline.inspection.directories import EPOCH, OTHER_SESSION, Made, make
from tests.storage.histories import SESSION, History, create, delete, open_session, set_data
from zkstore.errors import StorageError
from zkstore.model import record as records_
from zkstore.model.acl import OPEN_ACL
from zkstore.model.paths import CONFIG
from zkstore.model.txns import MULTI, RECONFIG, MultiTxn, ReconfigTxn
from zkstore.offline.inspection import znode_versions
from zkstore.offline.inspection.source import open_source
from zkstore.offline.inspection.znode_versions import ChangeKind, blame
from zkstore.storage.store import Store


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Made:
    return make(tmp_path_factory.mktemp("history") / "data")


def seen(record: bytes | None) -> tuple[object, ...] | None:
    """Return the fields of a record that a version reports."""
    if record is None:
        return None
    stat, extras = records_.stat_of(record), records_.extras_of(record)
    acl = OPEN_ACL if extras is None else extras.acl
    return stat.czxid, stat.version, records_.data_of(record), acl, stat.ephemeral_owner


def test_versions_are_the_changes_of_the_record(made: Made) -> None:
    paths = {path for records in made.states.values() for path in records if not path.startswith(b"/zookeeper")}
    with open_source(made.root) as source:
        for path in [*sorted(paths)[::3], b"/app/a", b"/app/other", b"/new"]:
            expected, before = [], seen(made.states[0].get(path))
            for zxid, records in sorted(made.states.items()):
                now = seen(records.get(path))
                if now != before:
                    expected.append((zxid, now))
                    before = now
            found = [
                (
                    each.zxid,
                    None
                    if each.what is ChangeKind.DELETED
                    else (each.czxid, each.version, each.data, each.acl, each.owner),
                )
                for each in znode_versions.versions(source, path)
                if each.what is not ChangeKind.FOUND
            ]
            assert found == expected, path


def test_a_recreated_znode_is_a_different_one(tmp_path: Path) -> None:
    story, store = History(), Store.open(tmp_path)
    store.recover()
    store.append([story.add(open_session(), create(b"/a", b"1"), delete(b"/a"))])
    again = MultiTxn(MULTI, SESSION, 1, 9, (create(b"/a", b"2"), set_data(b"/a", b"3", 1), delete(b"/a")))
    store.append([story.add(again)])
    store.close()
    with open_source(tmp_path) as source:
        found = list(znode_versions.versions(source, b"/a"))
    assert [(each.what, each.czxid, each.part, each.parts) for each in found] == [
        (ChangeKind.CREATED, EPOCH + 2, 0, 0),
        (ChangeKind.DELETED, EPOCH + 2, 0, 0),
        (ChangeKind.CREATED, EPOCH + 4, 1, 3),
        (ChangeKind.DATA, EPOCH + 4, 2, 3),
        (ChangeKind.DELETED, EPOCH + 4, 3, 3),
    ]
    assert [(each.was, each.data) for each in found[2:]] == [(None, b"2"), (b"2", b"3"), (b"3", None)]


def test_a_change_of_members_leaves_the_version_that_the_znode_has(tmp_path: Path) -> None:
    history, store = History(), Store.open(tmp_path)
    for members in (b"server.1=zk1:2888:3888:participant", b"server.2=zk2:2888:3888:participant"):
        store.append([history.add(ReconfigTxn(RECONFIG, SESSION, 1, 0, members))])
    store.close()
    with open_source(tmp_path) as source:
        found = list(znode_versions.versions(source, CONFIG))
        assert len(found) == 3
        for version in found:
            record = source.view(version.zxid).get(CONFIG)
            assert record is not None
            assert version.version == records_.stat_of(record).version


def test_an_ephemeral_that_ends_with_its_session_is_reported(made: Made) -> None:
    with open_source(made.root) as source:
        created, deleted = znode_versions.versions(source, b"/app/other")
    assert created.owner == OTHER_SESSION
    assert (deleted.what, deleted.ends_session, deleted.session_id) == (ChangeKind.DELETED, True, OTHER_SESSION)


def test_created_and_deleted_children_are_reported_on_request(made: Made) -> None:
    with open_source(made.root) as source:
        plain = list(znode_versions.versions(source, b"/app"))
        full = list(znode_versions.versions(source, b"/app", has_children=True))
    assert [each for each in full if not each.child] == plain
    told = [(each.what, each.child) for each in full if each.child]
    assert (ChangeKind.CHILD_CREATED, b"a") in told
    assert (ChangeKind.CHILD_DELETED, b"null") in told
    assert (ChangeKind.CHILD_DELETED, b"other") in told
    assert all(b"/" not in child for _, child in told)
    cversion = records_.stat_of(made.states[made.end][b"/app"]).cversion
    assert len(told) == cversion


def test_what_was_there_when_history_begins_is_found(tmp_path: Path) -> None:
    purged = make(tmp_path / "data", purges=True)
    with open_source(purged.root) as source:
        begin = znode_versions.history_start(source)
        found = list(znode_versions.versions(source, b"/app/a"))
        assert begin > EPOCH
        assert found[0].what is ChangeKind.FOUND
        assert (found[0].czxid, found[0].data) == (EPOCH + 5, records_.data_of(purged.states[begin][b"/app/a"]))
        assert found[-1].data == b"m"
        with pytest.raises(StorageError, match="history begins at"):
            list(znode_versions.versions(source, b"/app/a", 1))


def test_the_lifetime_of_a_session_is_reported(made: Made) -> None:
    with open_source(made.root) as source:
        lives = znode_versions.session_lifetimes(source, {SESSION, OTHER_SESSION, 77, 0})
    assert lives.keys() == {SESSION, OTHER_SESSION, 77}
    assert (lives[SESSION].opened_zxid, lives[SESSION].is_alive) == (EPOCH + 1, True)
    other = lives[OTHER_SESSION]
    assert (other.opened_zxid, other.is_alive, other.timeout_ms) == (EPOCH + 2, False, 30_000)
    assert other.closed_zxid > other.opened_zxid
    assert lives[77] == znode_versions.SessionLifetime(77)


def test_blame_names_the_last_change_of_each_aspect(made: Made) -> None:
    with open_source(made.root) as source:
        found = blame(znode_versions.versions(source, b"/app/a", has_children=True))
        gone = blame(znode_versions.versions(source, b"/app/null"))
    assert {aspect: version.version for aspect, version in found.items()} == {
        "created": 0,
        "data": 5,
        "acl": 4,
        "children": 4,
    }
    assert gone.keys() == {"created", "data", "deleted"}


def test_a_multi_of_one_operation_is_a_multi_for_the_znode_and_for_its_parent(tmp_path: Path) -> None:
    history, store = History(), Store.open(tmp_path)
    store.append([history.add(open_session(), MultiTxn(MULTI, SESSION, 1, 9, (create(b"/a", b""),)))])
    store.close()
    with open_source(tmp_path) as source:
        for path in (b"/", b"/a"):
            *_, last = znode_versions.versions(source, path, has_children=True)
            assert (last.part, last.parts) == (1, 1)
