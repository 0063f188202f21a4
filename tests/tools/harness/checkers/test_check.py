"""The checkers accept a correct history, and detect a violation of each rule."""

import pytest

from tests.tools.harness.checkers.stories import CREATE_A, DELETE_A, STORIES, Tell, found_team
from tests.tools.harness.story import ALLOWANCES, TICK_US, TIMEOUT_US, Story
from tools.harness.checkers import roles
from tools.harness.checkers.verdict import RULES
from zkstore.model.txns import CLOSE_SESSION, DELETE, ERROR, CloseSessionTxn, DeleteTxn, ErrorTxn
from zkstore.model.watches import EventType
from zkstore.protocol import segment
from zkstore.protocol.history import Kind
from zkstore.protocol.opcodes import AddWatchMode, CreateMode, Opcode
from zkstore.protocol.records import DeleteRequest, SetDataRequest


def test_a_correct_history_passes_and_exercises_every_rule() -> None:
    story = Story()
    writer, watcher = story.session(), story.session(server_id=2)
    writer.create(b"/x")
    watcher.read(Opcode.GET_DATA, b"/x", watch=True)
    watcher.add_watch(b"/", AddWatchMode.PERSISTENT_RECURSIVE)
    writer.set_data(b"/x", b"1")
    watcher.told(EventType.NODE_DATA_CHANGED, b"/x")
    watcher.read(Opcode.GET_DATA, b"/x", watch=True)
    watcher.come_back(server_id=3)
    writer.set_data(b"/x", b"2", answered=False)
    writer.come_back(server_id=1)
    watcher.set_watches(story.tree.zxid - 1, data=(b"/x",), told=(EventType.NODE_DATA_CHANGED, b"/x"))
    writer.multi(CREATE_A, DELETE_A)
    writer.failing_multi(CREATE_A, CREATE_A, codes=(0, -110))
    for number in range(2):
        path = b"/s-%010d" % (number + 2)
        writer.create(b"/s-", CreateMode.EPHEMERAL_SEQUENTIAL, final=path)
    found_team(story)
    watcher.read(Opcode.GET_DATA, roles.TOP)
    watcher.sync()
    for kind in (Kind.GET, Kind.CHILDREN, Kind.SLICE, Kind.SEGMENTS, Kind.EVENTS):
        watcher.look_back(kind, story.tree.zxid - 5, b"/x")
    history = story.history
    history.replied(history.called(watcher.channel, -2, Opcode.PING, None, 0), story.tree.zxid, 0, b"", 0)
    history.queued(1, "proposals", 3, 10)
    history.counts["answer order"] += 1
    writer.close()
    watcher.vanish()
    story.pass_time(TIMEOUT_US + TICK_US)
    story.expire(watcher.session_id)
    # A rule with a time limit applies only once that has passed.
    story.pass_time(ALLOWANCES.behind_us)
    story.session().read(Opcode.GET_DATA, b"/x")
    verdict = story.verdict()
    assert [str(violation) for violation in verdict.violations] == []
    assert verdict.unchecked_rules() == []


@pytest.mark.parametrize(("rule", "tell"), STORIES, ids=lambda value: getattr(value, "__name__", value))
def test_each_violation_is_detected(rule: str, tell: Tell) -> None:
    story = Story()
    one, two = story.session(), story.session()
    one.create(b"/x")
    tell(story, one, two)
    broken = {violation.rule for violation in story.verdict().violations}
    assert rule in broken


def test_every_rule_is_broken_by_some_story() -> None:
    assert {rule for rule, _ in STORIES} == set(RULES)


def test_no_service_is_required_while_no_client_sends_requests() -> None:
    story = Story()
    story.session()
    story.history.disturbed(story.pass_time())
    story.history.rested(story.pass_time())
    story.pass_time(20 * TIMEOUT_US)
    assert story.verdict().violations == []


def test_a_write_without_a_reply_may_or_may_not_be_applied() -> None:
    story = Story()
    one, two = story.session(), story.session()
    one.create(b"/x", answered=False)
    two.read(Opcode.EXISTS, b"/x")
    one.ask(Opcode.DELETE, DeleteRequest(b"/x", -1))
    one.come_back()
    one.read(Opcode.EXISTS, b"/x")
    assert story.verdict().violations == []


def test_a_client_of_an_isolated_server_may_lose_its_session() -> None:
    story = Story()
    one, _ = story.session(), story.session()
    story.pass_time(TIMEOUT_US // 2)
    one.ping()
    story.pass_time(TIMEOUT_US // 2)
    story.history.disturbed(story.now_us)
    story.expire(one.session_id)
    assert story.verdict().violations == []


def test_a_txn_that_does_not_fit_the_tree_ends_the_replay_with_a_violation() -> None:
    story = Story()
    one = story.session()
    one.create(b"/x")
    txn = DeleteTxn(DELETE, 0, 0, 0, b"/absent")
    zxid = story.tree.zxid + 1
    story.history.applied(
        1, segment.encode([txn], prev_zxid=zxid - 1, first_zxid=zxid, digest_zxid=0, digest=0, prev_crc=0), 0
    )
    assert "does not fit the tree" in str(story.verdict().violations[-1])


def test_a_lagging_server_may_serve_a_session_before_applying_its_creation() -> None:
    story = Story()
    zxid = story.tree.zxid
    one = story.session()
    one.answer(one.ask(Opcode.PING, None), zxid)
    assert story.verdict().violations == []


def test_a_reconnect_may_be_refused_after_the_client_closed_its_session() -> None:
    story = Story()
    one = story.session()
    one.ask(Opcode.CLOSE_SESSION, None)
    story.history.refused(one.session_id, story.pass_time())
    assert story.verdict().violations == []


def test_a_write_that_failed_on_a_full_disk_is_not_applied() -> None:
    story = Story()
    one = story.session()
    one.answer(one.ask(Opcode.SET_DATA, SetDataRequest(b"/x", b"", -1)), story.tree.zxid, -1)
    one.create(b"/x")
    assert story.verdict().violations == []


@pytest.mark.parametrize(
    ("codes", "rules"),
    [((-118, 0), set()), ((-118, -118, 0), set()), ((0, -112), set()), ((0, 0), {"at most once"})],
)
def test_the_copy_of_a_close_may_be_refused_but_not_applied(codes: tuple[int, ...], rules: set[str]) -> None:
    story = Story()
    client = story.session()
    header = client.session_id, client.ask(Opcode.CLOSE_SESSION, None).xid, 0
    client.vanish()
    for code in codes:
        story.commit(ErrorTxn(ERROR, *header, code) if code else CloseSessionTxn(CLOSE_SESSION, *header, ()))
    assert {violation.rule for violation in story.verdict().violations} == rules


@pytest.mark.parametrize(
    ("is_in_slice", "is_deleted_before", "violated"),
    [(False, False, []), (True, False, ["past"]), (False, True, ["past"])],
)
def test_a_slice_may_overlook_only_a_concurrent_delete_outside_it(
    is_in_slice: bool, is_deleted_before: bool, violated: list[str]
) -> None:
    story = Story()
    writer, reader = story.session(), story.session()
    writer.create(b"/x")
    zxid = story.tree.zxid
    after = b"/a" if is_in_slice else b"/y"
    allowed = reader.look_back(Kind.SLICE, zxid, b"/", after)
    if is_deleted_before:
        writer.delete(b"/x")
        reader.sync()
    call = reader.ask(allowed.opcode, allowed.request)
    if not is_deleted_before:
        writer.delete(b"/x")
    reader.answer(call, story.tree.zxid, 0, allowed.body)
    assert [violation.rule for violation in story.verdict().violations] == violated
