"""The executor, while another client acts after each of its transactions."""

from contextlib import suppress
from unittest.mock import AsyncMock

import pytest
import trio

from tests.restoring.records import APP, OPS, znode
from tests.web.in_process import live_web_ui
from zkstore.client import connect, keeper_requests
from zkstore.control import live_plans
from zkstore.errors import BadVersionError, ClientError, ConnectionLossError, NoAuthError, NoNodeError
from zkstore.history.deleted_records import DeletedRecords
from zkstore.limits import FRAME_BYTES_MAX
from zkstore.model.acl import ADMIN, OPEN_ACL, READ, Acl
from zkstore.model.record import acl_of, children_ever, data_of
from zkstore.restoring import (
    counters,
    executor,
    interim_acls,
    planner,
    preview,
    recursive,
    scheduling,
    sending,
    subtrees,
)
from zkstore.restoring.planner import RecordChange

pytestmark = pytest.mark.trio


@pytest.fixture
async def live(tmp_path):
    async with live_web_ui(tmp_path / "data") as running:
        yield running


@pytest.fixture
async def other(live):
    async with connect(f"127.0.0.1:{live.port}") as client:
        yield client


@pytest.fixture
def after_each_txn(monkeypatch):
    actions, send = [], sending._send

    async def send_and_act(client, steps):
        await send(client, steps)
        for action in actions:
            await action()

    monkeypatch.setattr(sending, "_send", send_and_act)
    return actions


def stored(live, path):
    record = live.view.member.replica.tree.records[path.encode()]
    return data_of(record), acl_of(record)


def queue(counter, acl=OPEN_ACL):
    jobs = {b"/q/job-%010d" % number: znode(acl, b"old") for number in range(counter - 6, counter)}
    return {b"/q": znode(acl, counter=counter), **jobs}


async def merge(client, wanted, **options):
    plan = await live_plans.for_merge(client, wanted, lambda _: None)
    return await executor.execute(client, plan, merges=True, **options)


@pytest.mark.parametrize(("counter", "steps_max"), [(6, 2), (20, 2), (20, None), (6_000, None)])
async def test_a_producer_gets_no_used_number(live, other, after_each_txn, counter, steps_max):
    numbers = []

    async def produce():
        with suppress(NoAuthError):
            numbers.append(int((await other.create("/q/job-", sequential=True))[-10:]))

    after_each_txn.append(produce)
    assert not (await merge(live.client, queue(counter), steps_max=steps_max)).omissions
    await produce()
    assert (numbers[0], stored(live, "/q")) == (counter, (b"", OPEN_ACL))


async def test_the_producer_of_a_recreated_queue_is_never_refused(live, other, after_each_txn):
    await other.create("/q")
    after_each_txn.append(lambda: other.create("/q/job-", sequential=True))
    assert not (await merge(live.client, queue(6), steps_max=2)).omissions


async def test_an_anonymous_restore_opens_nothing_to_its_neighbours_and_can_be_finished(live, other, after_each_txn):
    async def fail():
        raise ClientError("the server is gone")

    after_each_txn.append(fail)
    with pytest.raises(ClientError) as failed:
        await merge(live.client, queue(6, APP), steps_max=2)
    assert failed.value.__notes__[0].startswith("until you finish, /q may have a temporary ACL")
    with pytest.raises(NoAuthError):
        await other.get("/q")
    after_each_txn.clear()
    outcome = await merge(other, queue(6, APP))
    assert [each.path for each in outcome.omissions] == ["/q/job-0000000000"], "it cannot compare that job"
    assert (stored(live, "/q"), stored(live, "/q/job-0000000005")) == ((b"", APP), (b"old", APP))


@pytest.mark.parametrize(("old", "new"), [(OPEN_ACL, APP), (OPS, APP), (OPS, OPEN_ACL)])
@pytest.mark.parametrize("is_cut_off", [False, True])
async def test_neither_value_is_shown_to_the_readers_of_the_other(live, other, after_each_txn, old, new, is_cut_off):
    async def peek():
        with pytest.raises(NoAuthError):
            await other.get("/db")
        if is_cut_off:
            raise ClientError("the server is gone")

    await live.client.add_auth("digest", b"ops:pw")
    await live.client.create("/db", b"current", acl=old)
    plan = planner.plan([RecordChange(b"/db", await subtrees.record(live.client, "/db"), znode(new, b"restored"))])
    after_each_txn.append(peek)
    if is_cut_off:
        with pytest.raises(ClientError):
            await executor.execute(live.client, plan)
        with pytest.raises(NoAuthError):
            await other.get("/db")
        plan = await live_plans.for_undo(live.client, plan)
    await executor.execute(live.client, plan)
    assert stored(live, "/db") == (b"restored", new)


async def test_a_conflict_in_the_first_txn_leaves_the_acls_as_they_were(live, other):
    await other.create("/db", b"1")
    plan = planner.plan([RecordChange(b"/db", await subtrees.record(other, "/db"), znode(APP, b"0"))])
    await other.set("/db", b"2")
    with pytest.raises(BadVersionError):
        await executor.execute(live.client, plan)
    assert stored(live, "/db") == (b"2", OPEN_ACL)


async def test_a_cancelled_run_removes_its_temporary_entry(live, after_each_txn):
    async def cancel():
        scope.cancel()

    readers = (Acl(READ | ADMIN, "world", "anyone"),)
    await live.client.create("/a", acl=readers)
    after_each_txn.append(cancel)
    with trio.CancelScope() as scope:
        await merge(live.client, {b"/a": znode(readers), b"/a/b": znode(), b"/a/c": znode()}, steps_max=1)
    assert (await live.client.children("/a"), stored(live, "/a")) == (["b"], (b"", readers))


async def test_a_path_that_is_recreated_meanwhile_is_filled_and_a_new_value_stays(live, other, after_each_txn):
    async def recreate():
        after_each_txn.clear()
        await other.transaction().create("/a/db").create("/a/size", b"new").commit()

    after_each_txn.append(recreate)
    wanted = {b"/a": znode(), b"/a/db": znode(APP, b"secret"), b"/a/db/url": znode(APP), b"/a/size": znode(data=b"old")}
    outcome = await merge(live.client, wanted, steps_max=1)
    assert [each.path for each in outcome.omissions] == ["/a/size"]
    assert [stored(live, path) for path in ("/a/db", "/a/db/url")] == [(b"secret", APP), (b"", APP)]
    assert stored(live, "/a/size") == (b"new", OPEN_ACL)


async def test_a_consumer_does_not_stop_the_deletes(live, other, after_each_txn):
    async def consume():
        with suppress(NoNodeError, IndexError):
            await other.delete(f"/q/{(await other.children('/q'))[0]}")

    await merge(live.client, queue(6))
    changes = [RecordChange(path.encode(), each, None) async for path, each in subtrees.read(live.client, "/q")]
    after_each_txn.append(consume)
    outcome = await executor.execute(live.client, planner.plan(changes), steps_max=2)
    assert (len(outcome.already_gone), outcome.omissions, await other.exists("/q")) == (2, [], None)


async def test_the_preview_names_a_lock_whose_parent_gets_a_stricter_acl(live, other):
    await other.transaction().create("/locks").create("/locks/held", ephemeral=True).commit()
    undo = planner.plan([RecordChange(b"/locks", await subtrees.record(other, "/locks"), znode(APP))])
    for plan in (
        await live_plans.for_undo(live.client, undo),
        await live_plans.for_merge(live.client, {b"/locks": znode(APP)}, lambda _: None),
    ):
        [sentence] = preview.of(plan).ephemerals
        assert sentence.endswith("may be unable to release them: /locks/held")


async def test_no_acl_is_set_if_one_may_not_be(live):
    await live.client.transaction().create("/a").create("/b", acl=[Acl(READ, "world", "anyone")]).commit()
    wanted = {"/a": znode(APP, b"secret"), "/b": znode(APP)}
    changes = [RecordChange(path.encode(), await subtrees.record(live.client, path), wanted[path]) for path in wanted]
    with pytest.raises(NoAuthError, match="/b") as refused:
        await executor.execute(live.client, planner.plan(changes))
    assert (refused.value.__notes__, (await live.client.exists("/a")).aversion) == (["nothing was written"], 0)


async def test_a_writer_with_a_newer_password_does_not_shut_itself_out_halfway(live):
    await live.client.add_auth("digest", b"app:newer")
    await live.client.create("/db")
    await merge(live.client, {b"/db": znode(APP, b"secret")})
    assert stored(live, "/db") == (b"secret", APP)


async def test_a_recursive_delete_sends_no_request_to_list_a_leaf(live, monkeypatch):
    paths = ["/a", "/a/b", "/a/b/leaf", "/a/leaf"]
    for path in paths:
        await live.client.create(path)
    spy = AsyncMock(wraps=keeper_requests.list_with_data)
    monkeypatch.setattr(keeper_requests, "list_with_data", spy)
    steps = await recursive.list_deletes(live.client, "/a", lambda _: None)
    assert [step.path for step in steps] == paths[::-1]
    assert [call.args[1] for call in spy.call_args_list] == [b"/a", b"/a/b"]


async def test_an_unreadable_child_costs_requests_only_for_its_siblings(live, other, monkeypatch):
    await other.ensure_path("/a/b/leaf")
    await other.create("/a/closed", acl=[Acl(ADMIN, "world", "anyone")])
    spy = AsyncMock(wraps=keeper_requests.list_with_data)
    monkeypatch.setattr(keeper_requests, "list_with_data", spy)
    steps = await recursive.list_deletes(other, "/a", lambda _: None)
    assert [step.path for step in steps] == ["/a/closed", "/a/b/leaf", "/a/b", "/a"]
    assert sorted(call.args[1] for call in spy.call_args_list) == [b"/a", b"/a/b", b"/a/closed"]


async def test_one_lost_request_does_not_split_a_transaction(live, monkeypatch):
    sizes, send = [], sending._send

    async def lose_the_first(client, steps):
        sizes.append(len(steps))
        if len(sizes) == 1:
            raise ConnectionLossError("lost")
        await send(client, steps)

    monkeypatch.setattr(sending, "_send", lose_the_first)
    await merge(live.client, queue(6))
    assert sizes == [7, 7]


@pytest.mark.parametrize("is_cut_off", [False, True])
async def test_no_znode_keeps_a_temporary_entry_that_it_has_inherited(tmp_path, after_each_txn, is_cut_off):
    async def create_children():
        after_each_txn.clear()
        await app.transaction().create("/a/new").create("/a/new/below").commit()
        if is_cut_off:
            raise ClientError("the server is gone")

    acl = (*APP, Acl(READ, "world", "anyone"))
    wanted = {b"/a": znode(acl), b"/a/old": znode(acl)}
    async with (
        live_web_ui(tmp_path / "data", inherit_acl=True) as live,
        connect(f"127.0.0.1:{live.port}", auth=[("digest", b"app:pw")]) as app,
    ):
        await live.client.add_auth("digest", b"ops:pw")
        after_each_txn.append(create_children)
        if is_cut_off:
            with pytest.raises(ClientError):
                await merge(live.client, wanted)
        await merge(live.client, wanted)
        assert [stored(live, path) for path in ("/a", "/a/new", "/a/new/below")] == [(b"", acl)] * 3


@pytest.mark.parametrize("finished", [["/a"], ["/a", "/a/new"]])
@pytest.mark.parametrize("command", ["merge", "merge a value", "merge beside a closed queue", "undo", "undo below"])
async def test_a_repeat_cleans_the_children_of_a_parent_that_a_killed_run_has_finished(tmp_path, finished, command):
    acl = (*APP, Acl(READ, "world", "anyone"))
    async with live_web_ui(tmp_path / "data", inherit_acl=True) as live:
        client = live.client
        await client.add_auth("digest", b"ops:pw")
        await client.create("/a", acl=OPS if command == "undo below" else (*acl, interim_acls.WRITER_ENTRY))
        original = await subtrees.record(client, "/a")
        if command == "undo below":
            await client.set_acl("/a", (*acl, interim_acls.WRITER_ENTRY))
        await client.ensure_path("/a/new/below")
        for path in finished:
            await client.set_acl(path, acl)

        if command == "merge":
            outcome = await merge(client, {b"/a": znode(acl)})
        elif command == "merge a value":
            outcome = await merge(client, {b"/a": znode(acl), b"/deleted-meanwhile": znode()})
        elif command == "merge beside a closed queue":
            await client.create("/q", acl=interim_acls.without_create(OPEN_ACL))
            outcome = await merge(client, {b"/a": znode(acl), b"/q": znode()})
        else:
            records = (None, znode(acl)) if command == "undo" else (original, original)
            plan = await live_plans.for_undo(client, planner.plan([RecordChange(b"/a", *records)]), merges=True)
            outcome = await executor.execute(client, plan)
        assert not outcome.omissions
        assert [stored(live, path) for path in ("/a/new", "/a/new/below")] == [(b"", acl)] * 2


async def test_a_parent_whose_acl_was_set_only_once_since_costs_no_request_for_its_other_children(live):
    for number in range(100):
        await live.client.ensure_path(f"/a/other{number}")
    original = await subtrees.record(live.client, "/a")
    await live.client.set_acl("/a", (*OPEN_ACL, *APP))
    stats = live.view.member.replica.stats
    received = stats.received
    assert (await merge(live.client, {b"/a": original, b"/a/lost": znode()})).written == 1
    assert stats.received - received < 50


async def test_a_repeat_leaves_the_closed_queue_of_another_run_alone(live):
    closed = interim_acls.without_create(OPEN_ACL)
    await live.client.ensure_path("/a/db")
    await live.client.set_acl("/a", OPEN_ACL)
    await live.client.create("/a/queue", acl=closed)
    await merge(live.client, dict.fromkeys([b"/a", b"/a/db"], znode()))
    assert stored(live, "/a/queue") == (b"", closed)


@pytest.mark.parametrize(
    ("wanted", "written"),
    [({b"/a": znode(data=b"new")}, 1), ({b"/a": znode(), b"/a/db": znode()}, 1), ({b"/a": znode()}, 0)],
)
async def test_a_first_run_leaves_the_temporary_entry_of_another_run_alone(live, other, wanted, written):
    await live.client.add_auth("digest", b"app:pw")
    await live.client.create("/a")
    await live.client.set_acl("/a", OPEN_ACL)
    await other.add_auth("digest", b"ops:pw")
    await other.create("/a/theirs", acl=(*APP, interim_acls.WRITER_ENTRY))
    assert (await merge(live.client, wanted)).written == written
    assert await other.create("/a/theirs/next") == "/a/theirs/next"


async def test_a_repeat_removes_its_own_entry_from_a_child_that_has_inherited_a_former_acl(live):
    await live.client.add_auth("digest", b"ops:pw")
    await live.client.create("/a")
    await live.client.create("/a/heir", acl=(*APP, interim_acls.WRITER_ENTRY))
    await live.client.set_acl("/a", OPEN_ACL)
    await merge(live.client, {b"/a": znode()})
    assert stored(live, "/a/heir") == (b"", APP)


async def test_a_merge_that_stopped_before_its_first_txn_still_fills_a_recreated_znode(live, other, monkeypatch):
    async def stop(*_, **__):
        raise ClientError("stopped")

    await other.create("/db")
    wanted = {b"/db": znode(APP, b"secret")}
    with monkeypatch.context() as patched, pytest.raises(ClientError):
        patched.setattr(executor._Run, "write", stop)
        await merge(live.client, wanted)
    assert not (await merge(live.client, wanted)).omissions
    assert stored(live, "/db") == (b"secret", APP)


async def test_no_temporary_entry_stays_below_a_path_that_is_recreated_meanwhile(tmp_path, after_each_txn):
    async with live_web_ui(tmp_path / "data", inherit_acl=True) as live:

        async def recreate():
            after_each_txn.clear()
            await live.client.ensure_path("/a/locks/order")

        await live.client.add_auth("digest", b"app:pw")
        await live.client.create("/a")
        after_each_txn.append(recreate)
        await merge(live.client, dict.fromkeys([b"/a", b"/a/db", b"/a/locks"], znode(APP)), steps_max=1)
        assert [stored(live, path) for path in ("/a/locks", "/a/locks/order")] == [(b"", APP)] * 2


async def test_a_merge_goes_on_if_a_znode_is_deleted_just_before_its_acl_is_set(live, other, monkeypatch):
    set_acl = live.client.set_acl

    async def delete_first(path, *arguments, **options):
        with suppress(NoNodeError):
            await other.delete(path)
        return await set_acl(path, *arguments, **options)

    await other.create("/recreated")
    monkeypatch.setattr(live.client, "set_acl", delete_first)
    outcome = await merge(live.client, {b"/missing": znode(OPEN_ACL, b"1"), b"/recreated": znode(APP, b"2")})
    assert outcome.omissions == [("/recreated", planner.DELETED_MEANWHILE)]
    assert stored(live, "/missing") == (b"1", OPEN_ACL)


async def test_a_parent_that_may_not_even_be_read_refuses_the_run_before_its_first_write(live, other):
    await other.create("/closed", acl=OPS)
    with pytest.raises(NoAuthError) as refused:
        await merge(live.client, {b"/a": znode(OPEN_ACL), b"/closed/b": znode(OPEN_ACL)}, steps_max=1)
    assert (refused.value.__notes__, await other.exists("/a")) == (["nothing was written"], None)


# --- what an interruption would leave -----------------------------------------------------------------


@pytest.fixture
def trees(live, after_each_txn, monkeypatch):
    """The server's records after each transaction. A counter is far if it is more than 10 behind."""
    seen = []

    async def look():
        seen.append(dict(live.view.member.replica.tree.records.items()))

    monkeypatch.setattr(counters, "NEAR_MAX", 10)
    monkeypatch.setattr(sending, "STEPS_MAX", 40)
    after_each_txn.append(look)
    return seen


def closed_in(tree):
    return sorted(path for path, record in tree.items() if planner.has_interim_acl(record))


async def test_only_queues_and_far_parents_are_closed_and_the_nearest_reopens_first(live, trees):
    wanted = {b"/a": znode(counter=21), b"/a/lock": znode(counter=40), **queue(26)}
    wanted |= {b"/near": znode(counter=9), b"/near/db": znode()}
    await merge(live.client, wanted)
    assert list(map(closed_in, trees)) == [[b"/a", b"/a/lock", b"/q"]] * 2 + [[b"/a/lock", b"/q"]] + [[b"/a/lock"]] * 2
    assert not closed_in(dict(live.view.member.replica.tree.records.items()))
    assert [children_ever(trees[-1][path]) for path in (b"/a", b"/a/lock", b"/q")] == [21, 40, 26]


async def test_a_parent_of_ids_that_look_like_sequence_numbers_is_not_closed(live, trees):
    large = bytes(600_000)  # Two of them need two transactions.
    await merge(live.client, {b"/accounts": znode(data=large, counter=3), b"/accounts/1000234567": znode(data=large)})
    assert trees and not any(map(closed_in, trees))


@pytest.mark.parametrize("is_resumed", [False, True])
async def test_a_complete_queue_does_not_wait_for_the_other_writes(live, trees, after_each_txn, is_resumed):
    async def fail():
        after_each_txn.remove(fail)
        raise ClientError("the server is gone")

    wanted = queue(6) | {b"/z": znode()}
    if is_resumed:
        after_each_txn.append(fail)
        with pytest.raises(ClientError):
            await merge(live.client, wanted, steps_max=1)
    await merge(live.client, wanted, steps_max=1)
    assert list(map(closed_in, trees)) == [[b"/q"]] * 7 + [[]]


async def test_values_and_acls_come_back_before_a_recreated_queue_catches_up(live, other, trees):
    await other.transaction().create("/q").create("/db").commit()
    nested = b"/q/job-0000000059/lock"
    wanted = queue(60) | {b"/q/size": znode(data=b"5"), b"/db": znode(APP, b"secret"), nested: znode(counter=15)}
    plan = await live_plans.for_merge(live.client, queue(60), lambda _: None)
    assert not scheduling.is_atomic(plan, scheduling.of(plan, FRAME_BYTES_MAX))
    assert not (await merge(live.client, wanted)).omissions
    first, second, *_, last = trees
    assert (data_of(first[b"/db"]), data_of(first[b"/q/size"]), children_ever(first[b"/q"])) == (b"secret", b"5", 1)
    assert acl_of(second[b"/db"]) == APP
    assert all(children_ever(tree[b"/q"]) >= 60 for tree in trees if nested in tree)
    assert last.keys() >= wanted.keys()
    assert await other.create(f"{nested.decode()}/", sequential=True) == f"{nested.decode()}/0000000015"


async def test_values_do_not_wait_for_many_small_gaps_either():
    locks = [RecordChange(b"/lock%d" % number, None, znode(data=bytes(20_000), counter=4_000)) for number in range(99)]
    schedule = scheduling.of(planner.plan(locks), FRAME_BYTES_MAX)
    assert (len(schedule.steps), len(schedule.later_gaps)) == (99 + 2 * 4_000, 97)


async def test_a_put_back_without_a_login_is_finished_after_programs_have_written(live, other, after_each_txn):
    async def fail():
        after_each_txn.clear()
        raise ClientError("the server is gone")

    async def put_back(client, counter, value_of_parent):
        znodes = {b"/a/b": znode(APP, counter=counter), b"/a/b/lock": znode(APP, counter=3)}
        deleted = DeletedRecords(znodes, {b"/a": znode(shared, value_of_parent)}, 0, {}, {}, {})
        return await executor.execute(client, await live_plans.for_deletion(client, deleted, lambda _: None))

    shared = (*OPEN_ACL, *APP)
    await other.create("/a", acl=shared)
    after_each_txn.append(fail)
    with pytest.raises(ClientError):
        await put_back(live.client, 1, b"old")
    assert not (await put_back(other, 2, b"new")).omissions
    assert [stored(live, path) for path in ("/a/b", "/a/b/lock")] == [(b"", APP)] * 2


@pytest.mark.parametrize("acls_set", range(3))
async def test_a_writer_that_is_shut_out_in_the_end_can_reach_every_acl_that_is_left(
    live, other, monkeypatch, acls_set
):
    set_acl, allowed = live.client.set_acl, [True] * acls_set

    async def set_some(*arguments, **options):
        if not allowed:
            raise ClientError("the server is gone")
        allowed.pop()
        return await set_acl(*arguments, **options)

    wanted = dict.fromkeys([b"/a", b"/a/b", b"/a/b/c", b"/a/b/c/d"], znode(APP))
    monkeypatch.setattr(live.client, "set_acl", set_some)
    with pytest.raises(ClientError):
        await merge(live.client, wanted)
    await merge(other, wanted)
    assert [stored(live, path.decode()) for path in wanted] == [(b"", APP)] * 4


@pytest.mark.parametrize("is_applied", [False, True])
async def test_a_lost_connection_while_a_queue_reopens_does_not_end_the_run(live, monkeypatch, is_applied):
    async def lose(*arguments, **options):
        monkeypatch.undo()
        if is_applied:
            await live.client.set_acl(*arguments, **options)
        raise ConnectionLossError("lost")

    monkeypatch.setattr(live.client, "set_acl", lose)
    assert not (await merge(live.client, queue(6), steps_max=2)).omissions
    assert stored(live, "/q") == (b"", OPEN_ACL)


async def test_a_repeated_undo_removes_its_entry_from_a_parent_that_it_does_not_change(live):
    readers = (Acl(READ | ADMIN, "world", "anyone"),)
    await live.client.add_auth("digest", b"ops:pw")
    await live.client.create("/a", acl=(*readers, interim_acls.WRITER_ENTRY))
    await live.client.create("/a/b")
    plan = planner.plan([RecordChange(b"/a", znode(readers), znode(readers)), RecordChange(b"/a/b", None, znode())])
    await executor.execute(live.client, await live_plans.for_undo(live.client, plan))
    assert stored(live, "/a") == (b"", readers)
