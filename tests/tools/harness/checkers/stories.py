"""Handwritten histories, each with one defect that breaks a rule of the checkers."""

from collections.abc import Callable

import msgpack

from tests.tools.harness.story import TICK_US, TIMEOUT_US, Story, StoryClient
from tools.harness.checkers import roles
from zkstore.model.acl import ALL, OPEN_ACL, Acl
from zkstore.model.txns import (
    CLOSE_SESSION,
    CREATE,
    CREATE_SESSION,
    DELETE,
    ERROR,
    MULTI,
    SET_DATA,
    CloseSessionTxn,
    CreateSessionTxn,
    CreateTxn,
    DeleteTxn,
    ErrorTxn,
    MultiTxn,
    SetDataTxn,
)
from zkstore.model.watches import EventType
from zkstore.protocol import jute, segment
from zkstore.protocol.history import Kind
from zkstore.protocol.multi import MultiRequest, Op
from zkstore.protocol.opcodes import AddWatchMode, CreateMode, Opcode
from zkstore.protocol.records import CreateRequest, DeleteRequest, PathWatchRequest, SetDataRequest

CREATE_A = Op(Opcode.CREATE, CreateRequest(b"/a", b"", OPEN_ACL, 0))
DELETE_A = Op(Opcode.DELETE, DeleteRequest(b"/a", -1))
Tell = Callable[[Story, StoryClient, StoryClient], None]

STORIES: list[tuple[str, Tell]] = []
"""Pairs of (rule, function that breaks it). Each starts from a story with two sessions and the znode /x."""


def breaks(rule: str) -> Callable[[Tell], Tell]:
    """Register a story that breaks this rule. It may break others too."""

    def note(tell: Tell) -> Tell:
        STORIES.append((rule, tell))
        return tell

    return note


@breaks("agreement")
def forked(story: Story, one: StoryClient, two: StoryClient) -> None:
    txn = ErrorTxn(ERROR, 0, 0, 0, -1)
    zxid = story.commit(txn)
    other = segment.encode(
        [txn._replace(code=-2)], prev_zxid=zxid - 1, first_zxid=zxid, digest_zxid=0, digest=0, prev_crc=0
    )
    story.history.applied(2, other, story.now_us)


@breaks("agreement")
def hole(story: Story, one: StoryClient, two: StoryClient) -> None:
    txn, zxid = ErrorTxn(ERROR, 0, 0, 0, -1), story.tree.zxid
    late = segment.encode([txn], prev_zxid=zxid + 1, first_zxid=zxid + 2, digest_zxid=0, digest=0, prev_crc=0)
    story.history.applied(2, late, story.now_us)


@breaks("digests")
def digests_differ(story: Story, one: StoryClient, two: StoryClient) -> None:
    story.history.digest(2, story.tree.zxid, story.tree.digest + 1)


@breaks("digests")
def all_digests_are_wrong(story: Story, one: StoryClient, two: StoryClient) -> None:
    story.commit(ErrorTxn(ERROR, 0, 0, 0, -1), digest=7)


@breaks("survival")
def acknowledged_and_lost(story: Story, one: StoryClient, two: StoryClient) -> None:
    one.answer(one.ask(Opcode.SET_DATA, SetDataRequest(b"/x", b"", -1)), story.tree.zxid, 0, bytes(68))


@breaks("survival")
def acknowledged_elsewhere(story: Story, one: StoryClient, two: StoryClient) -> None:
    call = one.set_data(b"/x", b"1", answered=False)
    zxid = story.commit(ErrorTxn(ERROR, 0, 0, 0, -1))
    one.answer(call, zxid, 0, story.tree.records[b"/x"][-68:])


@breaks("survival")
def shows_what_nobody_committed(story: Story, one: StoryClient, two: StoryClient) -> None:
    one.answer(one.ask(Opcode.PING, None), story.tree.zxid + 5)


@breaks("real time")
def before_what_was_shown(story: Story, one: StoryClient, two: StoryClient) -> None:
    call = one.ask(Opcode.SET_DATA, SetDataRequest(b"/x", b"1", -1))
    call.floor = story.tree.zxid + 1
    story.commit(one.decide(call))


@breaks("at most once")
def applied_twice(story: Story, one: StoryClient, two: StoryClient) -> None:
    call = one.set_data(b"/x", b"1", answered=False)
    story.commit(SetDataTxn(SET_DATA, one.session_id, call.xid, 0, b"/x", b"1", 3))


@breaks("at most once")
def nobody_asked(story: Story, one: StoryClient, two: StoryClient) -> None:
    story.commit(SetDataTxn(SET_DATA, one.session_id, 77, 0, b"/x", b"1", 1))


@breaks("request order")
def applied_in_another_order(story: Story, one: StoryClient, two: StoryClient) -> None:
    first = one.ask(Opcode.SET_DATA, SetDataRequest(b"/x", b"1", -1))
    one.set_data(b"/x", b"2", answered=False)
    story.commit(one.decide(first))


@breaks("request order")
def one_left_out(story: Story, one: StoryClient, two: StoryClient) -> None:
    one.ask(Opcode.SET_DATA, SetDataRequest(b"/x", b"1", -1))
    one.set_data(b"/x", b"2", answered=False)


@breaks("request order")
def old_connections_write_comes_late(story: Story, one: StoryClient, two: StoryClient) -> None:
    late = one.ask(Opcode.SET_DATA, SetDataRequest(b"/x", b"1", -1))
    one.come_back()
    one.set_data(b"/x", b"2")
    story.commit(one.decide(late))


@breaks("answer order")
def answered_out_of_order(story: Story, one: StoryClient, two: StoryClient) -> None:
    story.history.violate("answer order", 0, "an answer to 7, expected was one to 6")


@breaks("writes")
def another_value_is_written(story: Story, one: StoryClient, two: StoryClient) -> None:
    call = one.ask(Opcode.SET_DATA, SetDataRequest(b"/x", b"1", -1))
    story.commit(SetDataTxn(SET_DATA, one.session_id, call.xid, 0, b"/x", b"2", 1))


@breaks("writes")
def succeeds_where_it_must_fail(story: Story, one: StoryClient, two: StoryClient) -> None:
    call = one.ask(Opcode.SET_DATA, SetDataRequest(b"/x", b"1", 9))
    story.commit(SetDataTxn(SET_DATA, one.session_id, call.xid, 0, b"/x", b"1", 1))


@breaks("writes")
def fails_where_it_must_succeed(story: Story, one: StoryClient, two: StoryClient) -> None:
    call = one.ask(Opcode.SET_DATA, SetDataRequest(b"/x", b"1", -1))
    story.commit(ErrorTxn(ERROR, one.session_id, call.xid, 0, -103))


@breaks("writes")
def fails_with_another_code(story: Story, one: StoryClient, two: StoryClient) -> None:
    call = one.ask(Opcode.SET_DATA, SetDataRequest(b"/y", b"1", -1))
    story.commit(ErrorTxn(ERROR, one.session_id, call.xid, 0, -103))


@breaks("writes")
def write_is_answered_wrongly(story: Story, one: StoryClient, two: StoryClient) -> None:
    call = one.set_data(b"/x", b"1", answered=False)
    one.answer(call, story.tree.zxid, 0, bytes(68))


@breaks("writes")
def failure_is_answered_as_success(story: Story, one: StoryClient, two: StoryClient) -> None:
    call = one.create(b"/x", answered=False)
    one.answer(call, story.tree.zxid, 0, jute.buffer(b"/x"))


@breaks("writes")
def reaps_what_is_no_container(story: Story, one: StoryClient, two: StoryClient) -> None:
    story.commit(DeleteTxn(DELETE, 0, 0, 0, b"/x"))


@breaks("multi")
def half_a_multi(story: Story, one: StoryClient, two: StoryClient) -> None:
    call = one.ask(Opcode.MULTI, _multi(CREATE_A, Op(Opcode.DELETE, DeleteRequest(b"/x", -1))))
    made = CreateTxn(CREATE, one.session_id, call.xid, 0, b"/a", b"", None, 0)
    story.commit(MultiTxn(MULTI, one.session_id, call.xid, 0, (made,)))


@breaks("multi")
def a_multis_answer_names_another_culprit(story: Story, one: StoryClient, two: StoryClient) -> None:
    one.failing_multi(DELETE_A, CREATE_A, codes=(0, -101))


def _multi(*ops: Op) -> MultiRequest:
    return MultiRequest(ops)


@breaks("reads")
def stale_data(story: Story, one: StoryClient, two: StoryClient) -> None:
    image = story.tree.records[b"/x"]
    one.set_data(b"/x", b"1")
    call = two.read(Opcode.GET_DATA, b"/x")
    call.body = image


@breaks("reads")
def data_of_the_future(story: Story, one: StoryClient, two: StoryClient) -> None:
    call = two.read(Opcode.GET_DATA, b"/x")
    one.set_data(b"/x", b"1")
    call.body = story.tree.records[b"/x"]


@breaks("reads")
def a_child_too_few(story: Story, one: StoryClient, two: StoryClient) -> None:
    two.read(Opcode.GET_CHILDREN, b"/").body = jute.buffers([b"zookeeper"])


@breaks("reads")
def absent_though_it_is_there(story: Story, one: StoryClient, two: StoryClient) -> None:
    call = two.read(Opcode.EXISTS, b"/x")
    call.code, call.body = -101, b""


@breaks("past")
def shows_a_znode_that_is_gone(story: Story, one: StoryClient, two: StoryClient) -> None:
    zxid = story.tree.zxid
    shown = two.look_back(Kind.GET, zxid, b"/x")
    one.delete(b"/x")
    two.look_back(Kind.GET, zxid, b"/x").body = shown.body


@breaks("past")
def hides_a_znode_from_who_may_read_it(story: Story, one: StoryClient, two: StoryClient) -> None:
    call = two.look_back(Kind.GET, story.tree.zxid, b"/x")
    call.code, call.body = -102, msgpack.packb("/x")


@breaks("past")
def names_a_child_that_is_gone(story: Story, one: StoryClient, two: StoryClient) -> None:
    zxid = story.tree.zxid
    shown = two.look_back(Kind.CHILDREN, zxid, b"/")
    one.delete(b"/x")
    two.look_back(Kind.CHILDREN, zxid, b"/").body = shown.body


@breaks("past")
def a_refusal_says_what_it_hides(story: Story, one: StoryClient, two: StoryClient) -> None:
    zxid = story.tree.zxid
    one.delete(b"/x")
    two.look_back(Kind.SLICE, zxid, b"/").body = msgpack.packb("/x")


@breaks("past")
def a_copy_holds_passwords(story: Story, one: StoryClient, two: StoryClient) -> None:
    call = two.look_back(Kind.SLICE, story.tree.zxid, b"/")
    found = msgpack.unpackb(call.body, use_list=False, strict_map_key=False)
    found["sessions"][one.session_id] = (4000, one.life.password)
    call.body = msgpack.packb(found)


@breaks("past")
def tells_what_happened_to_a_znode_that_is_gone(story: Story, one: StoryClient, two: StoryClient) -> None:
    shown = two.look_back(Kind.EVENTS, 0, b"/")
    one.delete(b"/x")
    two.look_back(Kind.EVENTS, 0, b"/").body = shown.body


@breaks("past")
def gives_the_log_away(story: Story, one: StoryClient, two: StoryClient) -> None:
    call = two.look_back(Kind.SEGMENTS, 0, b"/")
    call.code, call.body = 0, msgpack.packb([[], True])


@breaks("monotonic reads")
def goes_back(story: Story, one: StoryClient, two: StoryClient) -> None:
    one.set_data(b"/x", b"1")
    one.answer(one.ask(Opcode.PING, None), story.tree.zxid - 1)


@breaks("monotonic over servers")
def goes_back_on_another_server(story: Story, one: StoryClient, two: StoryClient) -> None:
    one.set_data(b"/x", b"1")
    one.come_back()
    one.answer(one.ask(Opcode.PING, None), story.tree.zxid - 1)


@breaks("own writes")
def overtakes_its_write_after_a_reconnect(story: Story, one: StoryClient, two: StoryClient) -> None:
    one.set_data(b"/x", b"1", answered=False)
    one.come_back()
    one.sync(story.tree.zxid - 1)


@breaks("sync")
def sync_is_stale(story: Story, one: StoryClient, two: StoryClient) -> None:
    one.set_data(b"/x", b"1")
    two.sync(story.tree.zxid - 1)


def _watch(story: Story, one: StoryClient, two: StoryClient) -> None:
    two.read(Opcode.GET_DATA, b"/x", watch=True)
    one.set_data(b"/x", b"1")


@breaks("watch events")
def event_is_lost(story: Story, one: StoryClient, two: StoryClient) -> None:
    _watch(story, one, two)
    two.ping()


@breaks("watch events")
def event_comes_behind_the_answer(story: Story, one: StoryClient, two: StoryClient) -> None:
    _watch(story, one, two)
    two.read(Opcode.GET_DATA, b"/x")
    two.told(EventType.NODE_DATA_CHANGED, b"/x")


@breaks("watch events")
def event_of_another_kind(story: Story, one: StoryClient, two: StoryClient) -> None:
    _watch(story, one, two)
    two.told(EventType.NODE_DELETED, b"/x")


@breaks("watch events")
def event_comes_twice(story: Story, one: StoryClient, two: StoryClient) -> None:
    _watch(story, one, two)
    two.told(EventType.NODE_DATA_CHANGED, b"/x")
    two.told(EventType.NODE_DATA_CHANGED, b"/x")


@breaks("watch events")
def event_for_nobody(story: Story, one: StoryClient, two: StoryClient) -> None:
    one.set_data(b"/x", b"1")
    two.told(EventType.NODE_DATA_CHANGED, b"/x")


@breaks("watch events")
def events_change_places(story: Story, one: StoryClient, two: StoryClient) -> None:
    two.add_watch(b"/", AddWatchMode.PERSISTENT_RECURSIVE)
    one.multi(CREATE_A, DELETE_A)
    two.told(EventType.NODE_DELETED, b"/a")
    two.told(EventType.NODE_CREATED, b"/a")


@breaks("restored watches")
def set_watches_tells_nothing(story: Story, one: StoryClient, two: StoryClient) -> None:
    seen = story.tree.zxid
    one.set_data(b"/x", b"1")
    two.come_back()
    two.set_watches(seen, data=(b"/x",), told=None)


@breaks("restored watches")
def set_watches_tells_too_much(story: Story, one: StoryClient, two: StoryClient) -> None:
    two.come_back()
    two.set_watches(story.tree.zxid, data=(b"/x",), told=(EventType.NODE_DATA_CHANGED, b"/x"))


@breaks("restored watches")
def made_up_without_set_watches(story: Story, one: StoryClient, two: StoryClient) -> None:
    two.told(EventType.NODE_DATA_CHANGED, b"/x", zxid=-1)
    two.ping()


@breaks("ephemerals")
def ephemeral_outlives_its_session(story: Story, one: StoryClient, two: StoryClient) -> None:
    one.create(b"/e", CreateMode.EPHEMERAL)
    one.close(paths=())


@breaks("ephemerals")
def session_takes_anothers_ephemeral(story: Story, one: StoryClient, two: StoryClient) -> None:
    two.create(b"/e", CreateMode.EPHEMERAL)
    one.close(paths=(b"/e",))


@breaks("ephemerals")
def ephemeral_of_a_session_that_is_gone(story: Story, one: StoryClient, two: StoryClient) -> None:
    call = one.ask(Opcode.CREATE, CreateRequest(b"/e", b"", OPEN_ACL, CreateMode.EPHEMERAL))
    txn = one.decide(call)
    one.close()
    story.commit(txn)


@breaks("sequences")
def sequence_number_again(story: Story, one: StoryClient, two: StoryClient) -> None:
    one.create(b"/s-", CreateMode.PERSISTENT_SEQUENTIAL, answered=False)
    one.delete(b"/s-%010d" % 1)
    call = one.ask(Opcode.CREATE, CreateRequest(b"/s-", b"", OPEN_ACL, CreateMode.PERSISTENT_SEQUENTIAL))
    story.commit(CreateTxn(CREATE, one.session_id, call.xid, 0, b"/s-%010d" % 1, b"", None, 0))


@breaks("sessions")
def session_begins_twice(story: Story, one: StoryClient, two: StoryClient) -> None:
    story.commit(CreateSessionTxn(CREATE_SESSION, one.session_id, 0, 0, 4000, one.life.password))


@breaks("sessions")
def session_is_given_to_two(story: Story, one: StoryClient, two: StoryClient) -> None:
    story.history.connected(one.session_id, TIMEOUT_US, bytes(16), 1, story.now_us, story.now_us)


@breaks("sessions")
def session_that_nobody_asked_for(story: Story, one: StoryClient, two: StoryClient) -> None:
    story.commit(CreateSessionTxn(CREATE_SESSION, 99, 0, 0, 4000, bytes(16)))


@breaks("sessions")
def writes_after_its_end(story: Story, one: StoryClient, two: StoryClient) -> None:
    call = one.ask(Opcode.SET_DATA, SetDataRequest(b"/x", b"1", -1))
    story.pass_time(TIMEOUT_US)
    story.expire(one.session_id)
    story.commit(one.decide(call))


@breaks("sessions")
def reads_after_its_end(story: Story, one: StoryClient, two: StoryClient) -> None:
    story.pass_time(TIMEOUT_US)
    story.expire(one.session_id)
    one.read(Opcode.GET_DATA, b"/x")


@breaks("expiry not early")
def expires_early(story: Story, one: StoryClient, two: StoryClient) -> None:
    one.set_data(b"/x", b"1")
    story.pass_time(TIMEOUT_US - 100_000)
    story.expire(one.session_id)


@breaks("expiry not early")
def expires_while_it_pings(story: Story, one: StoryClient, two: StoryClient) -> None:
    for _ in range(3):
        story.pass_time(TIMEOUT_US // 3)
        one.ping()
    story.pass_time(TIMEOUT_US // 2)
    story.expire(one.session_id)


@breaks("expiry not early")
def is_refused_while_it_lives(story: Story, one: StoryClient, two: StoryClient) -> None:
    story.history.refused(one.session_id, story.pass_time())


@breaks("expiry at last")
def never_expires(story: Story, one: StoryClient, two: StoryClient) -> None:
    one.vanish()
    story.pass_time(TIMEOUT_US + 4 * TICK_US)


@breaks("expiry at last")
def expires_late(story: Story, one: StoryClient, two: StoryClient) -> None:
    one.vanish()
    story.pass_time(TIMEOUT_US + 4 * TICK_US)
    story.expire(one.session_id)


@breaks("bounds")
def a_queue_grows_too_long(story: Story, one: StoryClient, two: StoryClient) -> None:
    story.history.queued(1, "proposals", 11, 10)


@breaks("final state")
def a_server_stays_behind(story: Story, one: StoryClient, two: StoryClient) -> None:
    story.history.final(2, story.tree.zxid - 1, story.tree.digest)


@breaks("timeliness")
def answers_from_long_ago(story: Story, one: StoryClient, two: StoryClient) -> None:
    zxid = story.tree.zxid
    one.set_data(b"/x", b"1")
    story.pass_time(21_000_000)
    two.answer(two.ask(Opcode.PING, None), zxid)


@breaks("service at last")
def serves_nobody(story: Story, one: StoryClient, two: StoryClient) -> None:
    story.history.disturbed(story.pass_time())
    story.pass_time(11 * TIMEOUT_US)
    one.ask(Opcode.SET_DATA, SetDataRequest(b"/x", b"1", -1))


@breaks("service at last")
def serves_late(story: Story, one: StoryClient, two: StoryClient) -> None:
    story.history.disturbed(story.pass_time())
    story.pass_time(11 * TIMEOUT_US)
    one.set_data(b"/x", b"1")
    story.history.rested(story.now_us)


@breaks("answers at last")
def an_answer_that_never_comes(story: Story, one: StoryClient, two: StoryClient) -> None:
    one.ask(Opcode.SET_DATA, SetDataRequest(b"/x", b"1", -1))
    story.pass_time(6_000_000)
    one.ping()


@breaks("answers at last")
def a_client_without_a_server(story: Story, one: StoryClient, two: StoryClient) -> None:
    story.history.violate("answers at last", 0, "the client of session 0x1 finds no server")


@breaks("writes")
def closes_with_wrong_answer(story: Story, one: StoryClient, two: StoryClient) -> None:
    call = one.ask(Opcode.CLOSE_SESSION, None)
    zxid = story.commit(CloseSessionTxn(CLOSE_SESSION, one.session_id, call.xid, 0, ()))
    one.answer(call, zxid, -1)


def found_team(story: Story) -> None:
    """Create the znode of a team to which no client belongs."""
    story.commit(CreateTxn(CREATE, 0, 0, 0, roles.TOP, roles.SECRET, (Acl(ALL, "role", roles.NAME),), 0))


@breaks("leavers")
def leaver_reads(story: Story, one: StoryClient, two: StoryClient) -> None:
    found_team(story)
    call = one.ask(Opcode.GET_DATA, PathWatchRequest(roles.TOP, False))
    one.answer(call, story.tree.zxid, 0, jute.buffer(roles.SECRET))


@breaks("leavers")
def leaver_writes(story: Story, one: StoryClient, two: StoryClient) -> None:
    found_team(story)
    call = one.ask(Opcode.SET_DATA, SetDataRequest(roles.TOP, b"", -1))
    story.commit(SetDataTxn(SET_DATA, one.session_id, call.xid, 0, roles.TOP, b"", 1))


@breaks("leavers")
def leaver_is_notified(story: Story, one: StoryClient, two: StoryClient) -> None:
    found_team(story)
    one.told(EventType.NODE_CREATED, roles.TOP)
