"""Finding the address that a session wrote from at a zxid, by the origin notes in the log."""

from pathlib import Path

import pytest

from tests.storage.histories import SESSION, History, create, open_session
from zkstore.errors import DamageError
from zkstore.model.origins import AS_BEFORE, Origin, OriginNote
from zkstore.offline.inspection import znode_versions
from zkstore.offline.inspection.origins import OriginNotes
from zkstore.offline.inspection.source import open_source
from zkstore.protocol import segment as segments_
from zkstore.protocol.segment import Segment
from zkstore.storage.store import Store

HERE = Origin("10.0.0.1:1", ())
THERE = Origin("10.0.0.2:2", (("sasl", "bob"),))


def segment(first_zxid: int, *notes: OriginNote, count: int = 1, prev_zxid: int | None = None) -> Segment:
    return segments_.encode(
        [create(b"/a", b"")] * count,
        prev_zxid=first_zxid - 1 if prev_zxid is None else prev_zxid,
        first_zxid=first_zxid,
        digest_zxid=0,
        digest=0,
        prev_crc=0,
        notes=notes,
    )


def followed(*segments: Segment, wanted: list[int] | None = None) -> OriginNotes:
    origins = OriginNotes(wanted)
    for each in segments:
        origins.follow(each)
    return origins


def test_a_note_counts_from_its_zxid_until_the_next() -> None:
    origins = followed(segment(1, OriginNote(2, 7, HERE), count=5), segment(6, OriginNote(7, 7, THERE), count=5))
    assert [origins.at(7, zxid) for zxid in (1, 2, 6, 7, 10)] == [None, HERE, HERE, THERE, THERE]
    assert origins.at(8, 5) is None


def test_a_repeated_note_applies_from_the_start_of_the_log() -> None:
    origins = followed(segment(50), segment(51, OriginNote(AS_BEFORE, 7, HERE)))
    assert origins.at(7, 50) == HERE


def test_a_repeated_note_does_not_change_a_known_origin() -> None:
    origins = followed(
        segment(50, OriginNote(50, 7, HERE)),
        segment(51, OriginNote(51, 7, THERE)),
        segment(52, OriginNote(AS_BEFORE, 7, THERE)),
    )
    assert [origins.at(7, zxid) for zxid in (50, 51, 52)] == [HERE, THERE, THERE]


def test_after_a_gap_origins_are_unknown_until_they_are_repeated() -> None:
    origins = followed(
        segment(1, OriginNote(1, 7, HERE)),
        segment(10, prev_zxid=9),
        segment(11, OriginNote(AS_BEFORE, 7, THERE)),
    )
    assert [origins.at(7, zxid) for zxid in (1, 5, 10, 11)] == [HERE, HERE, THERE, THERE]
    assert followed(segment(1, OriginNote(1, 7, HERE)), segment(10, prev_zxid=9)).at(7, 10) is None


def test_only_the_wanted_sessions_are_kept() -> None:
    origins = followed(segment(1, OriginNote(1, 7, HERE), OriginNote(1, 8, THERE)), wanted=[8])
    assert (origins.at(7, 1), origins.at(8, 1)) == (None, THERE)


def test_notes_that_cannot_be_read_are_damage_and_the_rest_is_shown(tmp_path: Path) -> None:
    story, store = History(), Store.open(tmp_path)
    store.recover()
    bad = story.add(open_session(), notes=[OriginNote(1, 2, 3)])  # type: ignore[arg-type]
    store.append([bad, story.add(create(b"/a", b"1"), notes=[OriginNote((1 << 32) + 2, SESSION, HERE)])])
    store.close()
    with open_source(tmp_path) as source:
        origins = source.origins()
        assert origins.at(SESSION, (1 << 32) + 2) == HERE
        assert any(isinstance(each, DamageError) and "notes are invalid" in str(each) for each in source.damage)
        assert [version.data for version in znode_versions.versions(source, b"/a")] == [b"1"]


@pytest.mark.parametrize("begin", [False, True])
def test_origins_collected_along_with_versions_equal_those_of_the_whole_log(tmp_path: Path, begin: bool) -> None:
    story, store = History(), Store.open(tmp_path)
    store.recover()
    zxid = 1 << 32
    store.append([story.add(open_session(), create(b"/a", b""), notes=[OriginNote(zxid + 1, SESSION, HERE)])])
    if begin:
        story.checkpoint(store)
    store.append([story.add(create(b"/a/b", b""), notes=[OriginNote(zxid + 3, SESSION, THERE)])])
    store.close()
    with open_source(tmp_path) as source:
        origins = source.origins(up_to_zxid=znode_versions.history_start(source))
        found = [
            origins.at(version.session_id, version.zxid)
            for version in znode_versions.versions(source, b"/a", has_children=True, origins=origins)
            if version.session_id
        ]
        assert found[-1] == THERE
        assert found[:-1] == [HERE] * (len(found) - 1)
        whole = source.origins([SESSION])
        assert (whole.at(SESSION, zxid + 2), whole.at(SESSION, zxid + 3)) == (HERE, THERE)
