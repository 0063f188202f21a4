"""Origin records in the log: each client's address and identities, logged once and without secrets."""

import pytest

from tests.replica.ensemble import Ensemble
from tests.replica.leading.driven_leader import Leader, create
from tests.replica.world import World
from zkstore import limits
from zkstore.model.acl import Identity, digest_id
from zkstore.model.origins import AS_BEFORE, Origin, OriginNote, make
from zkstore.offline.inspection.origins import OriginNotes
from zkstore.protocol import segment
from zkstore.protocol.messages import REVALIDATE, Revalidate
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.segment import Segment

SECRET = b"user:a secret word"
USER = ("digest", digest_id(SECRET))


def noted(world: World) -> list[OriginNote]:
    return [note for written in world.segments for note in segment.notes(written)]


def followed(segments: list[Segment]) -> OriginNotes:
    origins = OriginNotes()
    for written in segments:
        origins.follow(written)
    return origins


def test_a_session_begins_with_a_record_of_its_origin() -> None:
    world = World()
    client = world.client("10.0.0.7")
    port = client.connection.peer[1]
    zxid = client.create(b"/a").zxid
    assert noted(world) == [OriginNote(1, client.session_id, Origin(f"10.0.0.7:{port}", ()))]
    assert followed(world.segments).at(client.session_id, zxid) == Origin(f"10.0.0.7:{port}", ())


def test_an_unchanged_origin_is_not_logged_again() -> None:
    world = World()
    client = world.client()
    client.add_auth("digest", SECRET)
    client.create(b"/a")
    count = len(noted(world))
    for number in range(10):
        client.set_data(b"/a", b"%d" % number)
        client.add_auth("digest", SECRET)
    assert len(noted(world)) == count == 2


def test_within_one_group_each_write_has_the_identities_it_was_asked_under() -> None:
    world = World()
    client = world.client()
    client.send.create(b"/before")
    client.add_auth("digest", SECRET)
    client.send.create(b"/after")
    world.run_disk()
    before, after = [reply.zxid for reply in client.replies()][-2:]
    assert len(world.segments) == 2, "both went in one group"
    origins = followed(world.segments)
    assert [origins.at(client.session_id, zxid).identities for zxid in (before, after)] == [(), (USER,)]  # type: ignore[union-attr]


def test_a_client_that_comes_back_writes_from_elsewhere() -> None:
    world = World()
    client = world.client()
    first = client.create(b"/a").zxid
    client.add_auth("digest", SECRET)
    again = client.reconnect()
    second = again.set_data(b"/a").zxid
    origins = followed(world.segments)
    assert origins.at(client.session_id, first) == Origin(f"127.0.0.1:{client.connection.peer[1]}", ())
    assert origins.at(client.session_id, second) == Origin(f"127.0.0.1:{again.connection.peer[1]}", ())


def test_no_password_reaches_the_log() -> None:
    world = World()
    client = world.client()
    client.add_auth("digest", SECRET)
    client.create(b"/a")
    assert any(USER in note.origin.identities for note in noted(world))
    assert not any(b"secret" in written.data for written in world.segments)


def test_clients_that_come_and_go_and_never_write_leave_one_note_each() -> None:
    world = World()
    client = world.client()
    for _ in range(50):
        client = client.reconnect()
    world.client().create(b"/a")
    assert [note.session_id for note in noted(world)].count(client.session_id) == 2


def test_only_segments_with_something_to_note_differ_from_those_before() -> None:
    world = World()
    client = world.client()
    client.create(b"/a")
    client.set_data(b"/a")
    assert [segment.has_notes(written) for written in world.segments] == [True, False, False]


def test_zxids_are_the_same_with_notes_and_without() -> None:
    world = World()
    client = world.client()
    client.add_auth("digest", SECRET)
    assert client.create(b"/a").zxid == 2
    world.check_chain()


def test_all_origins_are_repeated_after_enough_log(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ORIGINS_REPEAT_BYTES", 4_000)
    world = World()
    client, silent = world.client(), world.client()
    for number in range(40):
        client.create(b"/%d" % number, bytes(100))
    again = [note for note in noted(world) if note.zxid == AS_BEFORE]
    assert {note.session_id for note in again} == {client.session_id, silent.session_id}
    cut = world.segments[10:]
    assert followed(cut).at(client.session_id, cut[0].first_zxid) == followed(world.segments).at(client.session_id, 2)


def test_origins_lost_to_a_full_disk_are_logged_again() -> None:
    world = World()
    client = world.client()
    client.add_auth("digest", SECRET)
    client.send.create(b"/a")
    world.seal()
    world.lose()
    client.replies()
    zxid = client.create(b"/a").zxid
    found = followed(world.segments).at(client.session_id, zxid)
    assert found is not None and found.identities == (USER,)


def test_notes_that_are_too_many_for_one_segment_wait_for_the_next(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World()
    clients = [world.client() for _ in range(5)]
    clients = [client.reconnect() for client in clients]
    monkeypatch.setattr(limits, "SEGMENT_TXNS_MAX", 2)
    count = len(world.segments)
    for client in clients:
        client.create(b"/%d" % client.session_id)
    assert [len(segment.notes(written)) for written in world.segments[count:]] == [2, 2, 1, 0, 0]
    origins = followed(world.segments)
    for client in clients:
        found = origins.at(client.session_id, world.tree.zxid)
        assert found is not None and found.address.endswith(f":{client.connection.peer[1]}")


# --- learners' clients ----------------------------------------------------------------------------


def test_a_learners_client_is_logged_by_its_own_address() -> None:
    ensemble = Ensemble(1, 2, 3)
    ensemble.settle()
    client = ensemble.followers()[0].client("10.0.0.9")
    client.add_auth("digest", SECRET)
    zxid = client.create(b"/a").zxid
    port = client.connection.peer[1]
    for host in ensemble.nodes.values():
        origins = followed(host.disk.segments)
        assert origins.at(client.session_id, zxid) == Origin(f"10.0.0.9:{port}", (USER,))
        assert origins.at(client.session_id, zxid - 1) == Origin(f"10.0.0.9:{port}", ())


def test_a_session_that_moves_between_servers_is_logged_where_it_is() -> None:
    ensemble = Ensemble(1, 2, 3)
    ensemble.settle()
    one, other = ensemble.followers()
    client = one.client()
    again = other.raw_client("10.0.0.8")
    again.send_connect(session_id=client.session_id, password=client.password)
    ensemble.settle()
    again.connect_response()
    zxid = again.create(b"/a").zxid
    found = followed(other.disk.segments).at(client.session_id, zxid)
    assert found == Origin(f"10.0.0.8:{again.connection.peer[1]}", ())


@pytest.mark.parametrize("place", ["leader", "follower"])
def test_the_origin_of_a_local_sessions_write_is_logged_too(place: str) -> None:
    ensemble = Ensemble(1, 2, 3, local_sessions=True)
    ensemble.settle()
    host = ensemble.leader() if place == "leader" else ensemble.followers()[0]
    client = host.client("10.0.0.6")
    zxid = client.create(b"/a").zxid
    found = followed(host.disk.segments).at(client.session_id, zxid)
    assert found == Origin(f"10.0.0.6:{client.connection.peer[1]}", ())


def test_a_reconnect_at_a_learner_is_logged() -> None:
    leader = Leader()
    session = leader.session()
    back = Revalidate(REVALIDATE, 2, session, 4_000, b"p" * 16, (("ip", "10.0.0.1"), USER), 77)
    leader.hears(back)
    leader.hears(back._replace(password=b"x" * 16, port=78))
    leader.client().create(b"/other")
    leader.forward(3, session, Opcode.CREATE, create(b"/a"))
    leader.run_disk()
    assert [note.origin for note in noted(leader) if note.session_id == session][1:] == [
        Origin("10.0.0.1:77", (USER,)),
        Origin("10.0.0.1:0", ()),
    ]


def test_a_session_that_has_ended_is_forgotten() -> None:
    leader = Leader()
    session = leader.session()
    assert session in leader.leading.queue.origins.logged
    leader.forward(2, session, Opcode.CLOSE_SESSION, b"")
    leader.run_disk()
    assert session not in leader.leading.queue.origins.logged


# --- the records ----------------------------------------------------------------------------------


def test_origin_records_stay_small_however_many_identities_a_client_has() -> None:
    many = [Identity("ip", "10.0.0.1"), *(Identity("digest", f"{number}:{'x' * 5_000}") for number in range(100))]
    origin = make(many, 1)
    assert origin.address == "10.0.0.1:1"
    assert len(origin.identities) == 8
    assert all(len(name) == 200 for _, name in origin.identities)


@pytest.mark.parametrize(
    ("identities", "address"),
    [
        ((Identity("ip", "0:0:0:0:0:0:0:1"),), "[0:0:0:0:0:0:0:1]:5"),
        ((), ""),
        ((Identity("sasl", "bob"), Identity("ip", "1.2.3.4"), Identity("ip", "5.6.7.8")), "1.2.3.4:5"),
    ],
)
def test_an_address_is_shown_with_its_port(identities: tuple[Identity, ...], address: str) -> None:
    assert make(identities, 5).address == address
