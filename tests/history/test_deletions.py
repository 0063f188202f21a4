"""A deletion is what one session deleted in a subtree, and each znode comes from just before its own delete."""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.history.logs import Log
from zkstore.errors import StorageError
from zkstore.history import deleted_records, deletions
from zkstore.history.deletions import Deletion, Selection
from zkstore.model.paths import ancestors, parent_of
from zkstore.model.record import children_ever, data_of, extras_of, stat_of
from zkstore.model.txns import DeleteTxn

JOB_1, JOB_2, JOB_3 = (f"/q/job-{number:010}" for number in (1, 2, 3))
QUEUE = f"+/q +{JOB_1} +{JOB_2} +{JOB_3}"
TASKS = " ".join(f"@2 +/q/t{n} +/q/t{n}/state @1 -/q/t{n}/state -/q/t{n}" for n in range(20))
PATHS = ["/a", "/a/b", "/a/b/c", "/a/d", "/a/n0000000001", "/a/n0000000001/x", "/a/b/n0000000002", "/a-z"]
SEEDS = st.integers(0, 1 << 32)


def listed(log: Log, below: bytes = b"/") -> list[Deletion]:
    return deletions.between(log, below, 0, log.zxid, log.zxid)


def text(found: list[Deletion]) -> str:
    return ", ".join(f"{each.path.decode()} {len(each.paths)}{' routine' * each.is_routine}" for each in found)


def records_of(log: Log, selection: Selection) -> deleted_records.DeletedRecords:
    return deleted_records.read(log, selection, log.traced_view(selection.first_zxid - 1))


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("+/a +/a/b +/a/b/c -/a/b/c @2 -/a/b @3 -/a", "/a 1, /a/b 1, /a/b/c 1"),
        ("+/a +/a/1 +/a/2 -/a/1 50s -/a/2 50s -/a", "/a 3"),
        ("+/a +/a/1 -/a/1 61s -/a", "/a 1, /a/1 1"),
        ("+/a +/b -/a -/b", "/b 1, /a 1"),
        ("+/a +/a/1 -/a/1 @2 +/a/2 =/a @1 -/a -/a/2 -/a", "/a 3"),
        ("+/a +/a/b +/a/b/1 +/a/c +/a/c/1 -/a/b/1 -/a/c/1", "/a 2"),
        ("+/a +/a/1 -/a/1 -/a @2 _/a _/a/1", "/a 2"),
        ("+/a +/a/1 -/a/1 -/a @2 _/a @1 -/a", "/a 2"),
        ("+/a +/a/1 -/a/1 -/a +/a -/a", "/a 1, /a 2"),
        ("+/a +/a/1 -/a/1 e7 -/a", "/a 2"),
        ("+/a ~/lock 63s -/lock -/a", "/a 1"),
        ("+/a ~/a/lock | -/a/lock -/a", "/a 1"),
        ("+/zookeeper/limits -/zookeeper/limits", ""),
    ],
)
def test_a_deletion_is_what_one_session_deleted_without_a_pause(words: str, expected: str) -> None:
    assert text(listed(Log(words))) == expected


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (f"{QUEUE} -{JOB_1} -{JOB_2} @2 -{JOB_3} -/q", "/q 2, /q 2 routine"),
        (f"{QUEUE} -{JOB_1} -{JOB_2} -/q", "/q 2"),
        (f"{QUEUE} ~/q/lock | -{JOB_1} -{JOB_2} -/q/lock -/q", "/q 2"),
        (f"{QUEUE} +/q/config -{JOB_1} -/q/config -{JOB_2}", f"{JOB_2} 1 routine, /q/config 1, {JOB_1} 1 routine"),
        (f"+/q +{JOB_1} +{JOB_1}/config -{JOB_1}/config -{JOB_1}", f"{JOB_1} 2"),
        (f"+/q +{JOB_1} -{JOB_1} @2 +{JOB_2} @1 -{JOB_2} -/q", f"/q 2, {JOB_1} 1 routine"),
        ("&/c +/c/1 -/c/1 @0 -/c", "/c 1 routine, /c/1 1"),
    ],
)
def test_finished_jobs_are_routine_but_not_those_that_a_recursive_delete_took(words: str, expected: str) -> None:
    assert text(listed(Log(words))) == expected


def test_no_name_becomes_routine_by_recurring() -> None:
    assert not any(each.is_routine for each in listed(Log("+/a" + " +/a/flag -/a/flag 61s" * 60 + f" +/q {TASKS}")))


@pytest.mark.parametrize(
    ("accident", "expected"),
    [("-/q/config", "/q/config 1"), ("@2 +/q/t98 +/q/t99 @1 -/q/t98 -/q/t99 -/q/config -/q", "/q 4")],
)
def test_a_workers_own_accident_holds_none_of_its_finished_tasks(accident: str, expected: str) -> None:
    assert text(listed(Log(f"+/q +/q/config {TASKS} {accident}"))[:2]) == f"{expected}, /q/t19 2"


def test_a_dropped_table_is_apart_from_the_work_that_its_session_does_meanwhile() -> None:
    log = Log("+/t +/t/busy +/t/quiet +/t/quiet/old +/t/lost +/t/lost/a +/t/lost/b")
    for number, path in enumerate(["lost/a", "quiet/old", "lost/b", "lost"]):
        log.add(f"+/t/busy/p{number} -/t/busy/p{number} -/t/{path}")
    assert records_of(log, listed(log)[0].selection).znodes.keys() == {b"/t/lost", b"/t/lost/a", b"/t/lost/b"}


def test_a_deletion_names_its_largest_subtree_first_and_then_the_oldest() -> None:
    (found,) = listed(Log("+/a +/a/old +/a/new +/a/z +/a/z/1 -/a/new -/a/old -/a/z/1 -/a/z"))
    assert deletions.subtrees_text(found.subtrees, 2) == "/a/z with 1 below, /a/old, and 1 more"


def test_the_search_for_an_earlier_attempt_does_not_read_the_selected_deletes() -> None:
    log = Log("+/a +/a/1 " + " ".join(f"+/a/n{number}" for number in range(100)) + " | @2 -/a/1 @1")
    log.add(" ".join(f"-/a/n{number}" for number in range(100)))
    assert text(deletions.preceding(log, Selection(b"/a", 104, log.zxid), None)) == "/a/1 1"
    assert log.read < 20


def test_a_deletion_is_complete_however_far_it_reaches_beyond_the_range() -> None:
    creates, deletes = ([f"{sign}/q/{number}" for number in range(100)] for sign in "+-")
    log = Log(" ".join(["+/q", *creates, " 50s ".join(deletes[:50]), "e1", " 50s ".join(deletes[50:]), "-/q"]))
    assert text(deletions.between(log, b"/", 150, 151, log.zxid)) == "/q 101"


def test_a_deletion_is_under_way_from_its_first_txn_until_its_last() -> None:
    log = Log("+/a +/a/1 +/a/2 -/a/1 -/a/2 -/a +/b")
    assert [zxid for zxid in range(8) if deletions.missing_at(log, b"/a", zxid)] == [4, 5]
    assert not deletions.missing_at(Log(f"{QUEUE} -{JOB_1} -{JOB_2}"), b"/q", 5)


def test_an_earlier_attempt_by_another_session_is_named() -> None:
    log = Log("+/a +/a/1 +/a/2 @2 -/a/1 -/a 200s @3 -/a/2 -/a")
    assert text(deletions.missing_at(log, b"/a", 5)) == "/a/1 1"


def test_locks_and_jobs_do_not_prolong_the_search_for_a_deletion_under_way() -> None:
    log = Log("+/q" + f" ~/q/lock +{JOB_1} 50s -{JOB_1} -/q/lock" * 1000)
    assert not deletions.missing_at(log, b"/q", 2000)
    assert log.read < 300


def test_a_second_value_of_a_path_is_named() -> None:
    found = records_of(Log("+/a -/a @2 +/a @1 -/a"), Selection(b"/a", 2, 4))
    assert (data_of(found.znodes[b"/a"]), found.other_values) == (b"1", {b"/a": 4})


@pytest.mark.parametrize(
    ("selection", "problem"),
    [(Selection(b"/a", 1, 2), "no deletion"), (Selection(b"/b", 2, 2), "no deletion"), (Selection(b"/a", 2, 9), "all")],
)
def test_a_selection_that_the_log_does_not_have_is_refused(selection: Selection, problem: str) -> None:
    with pytest.raises(StorageError, match=problem):
        records_of(Log("+/a -/a"), selection)


def drawn_log(seed: int) -> Log:
    random, log = Random(seed), Log()
    for step in range(150):
        if random.random() < 0.15:
            log.add(random.choice(["@1", "@2", "@3", "20s", "61s", "700s", "|" if step < 50 else ""]))
        path = random.choice(PATHS)
        parent = log.tree.records.get(parent_of(path.encode()))
        if path.encode() in log.tree.records:
            log.add(random.choice("----=%") + path)
        elif parent and not stat_of(parent).ephemeral_owner:
            log.add(random.choice("++_~&") + path)
    return log


@given(SEEDS)
def test_each_delete_of_a_lasting_znode_is_in_exactly_one_deletion(seed: int) -> None:
    log = drawn_log(seed)
    expected = [
        zxid
        for zxid, txn in log.by_zxid.items()
        if isinstance(txn, DeleteTxn) and not stat_of(log.traced_view(zxid - 1).records[txn.path]).ephemeral_owner
    ]
    found = listed(log)
    assert sorted(delete.zxid for each in found for delete in each.deletes) == expected
    assert all(len({delete.session_id for delete in each.deletes}) == 1 for each in found)


@given(SEEDS, st.sampled_from([b"/", b"/a/b"]))
def test_a_selection_gives_the_listed_znodes_from_just_before_their_deletes(seed: int, below: bytes) -> None:
    log = drawn_log(seed)
    trees = [log.traced_view(zxid).records for zxid in range(log.zxid + 1)]
    for deletion in listed(log, below):
        found = records_of(log, deletion.selection)
        assert found.znodes.keys() == deletion.paths
        assert {*found.parents, b"/"} == {each for path in deletion.paths for each in ancestors(path)} - deletion.paths
        for path, record in found.znodes.items():
            versions = [trees[each.zxid - 1][path] for each in deletion.deletes if each.path == path]
            expected = next(filter(data_of, versions), versions[0])
            assert (data_of(record), extras_of(record)) == (data_of(expected), extras_of(expected))
        for path, record in (found.znodes | found.parents).items():
            since = [tree[path] for tree in trees[deletion.first.zxid - 1 :] if path in tree]
            assert children_ever(record) == max(map(children_ever, since))


@given(SEEDS)
def test_a_recursive_delete_beside_a_producer_and_a_worker_is_one_deletion(seed: int) -> None:
    random, log = Random(seed), Log("@2 +/app +/app/jobs +/app/config +/app/config/db")
    name = random.choice(["job-{:010}", "task{}"])
    deleted: set[bytes] = set()

    def bystanders() -> None:
        if b"/app/jobs" in log.tree.records and random.random() < 0.6:
            log.add(f"@2 +/app/jobs/{name.format(log.zxid)}")
        if (jobs := log.tree.children.get(b"/app/jobs")) and random.random() < 0.3:
            log.add(f"@3 -{min(jobs).decode()}")

    def delete(path: bytes) -> bool:
        if not all(map(delete, list(log.tree.children.get(path, ())))):
            return False
        bystanders()
        if path in log.tree.records:
            log.add(f"@1 -{path.decode()}")
            if path in log.tree.records:
                return False
            deleted.add(path)
        return True

    for _ in range(100):
        bystanders()
    for _ in range(random.randint(1, 20)):
        if delete(b"/app"):
            break
    (accident,) = (each for each in listed(log) if each.last.session_id == 1)
    assert not accident.is_routine
    assert records_of(log, accident.selection).znodes.keys() == deleted
