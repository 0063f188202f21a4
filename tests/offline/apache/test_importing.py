import gzip
import itertools
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.offline.apache.incidents import refused
from tests.trials import trials
from tools.harness.fake_apache import formats
from tools.harness.fake_apache.server import Server, comparable_znodes
from zkstore.apache import conversion
from zkstore.errors import FormatTooNewError, StorageError
from zkstore.model.record import stat_of
from zkstore.offline.apache import importing, layout
from zkstore.offline.apache.past_trees import PastTree

pytestmark = pytest.mark.thorough


def recovered(root: Path, up_to: int | None = None, *, ignores_digests: bool = False) -> PastTree:
    return importing.recover(layout.find(root), lambda _: None, up_to_zxid=up_to, ignores_digests=ignores_digests).past


def creates(first: int, count: int) -> list[bytes]:
    """Log entries that create /z<zxid>."""
    return [
        formats.body(zxid, formats.CREATE, formats.create(f"/z{zxid}", b"x" * 20, formats.OPEN, zxid & 0xFFFF))
        for zxid in range(first, first + count)
    ]


@settings(max_examples=trials(150))
@given(st.integers(0, 1 << 32), st.integers(0, 40), st.integers(0, 40), st.integers(0, 20), st.booleans())
def test_a_snapshot_taken_while_writes_went_on_becomes_the_exact_tree(
    tmp_path_factory: pytest.TempPathFactory, seed: int, before: int, during: int, after: int, has_digests: bool
) -> None:
    server = Server(seed, digests=has_digests)
    server.run(before + during + after)
    root = tmp_path_factory.mktemp("fuzzy")
    fuzzy = server.snapshot(before, before + during, digest=has_digests)
    split = len(server.bodies) // 2
    files = {f"snapshot.{before:x}": fuzzy}
    for start, bodies in ((0, server.bodies[:split]), (split, server.bodies[split:])):
        if bodies:
            files[f"log.{start + 1:x}"] = formats.log(bodies)
    found = recovered(formats.place(root, {"log.1": formats.log([])} | files))
    assert found.zxid == len(server.bodies)
    assert comparable_znodes(found.tree) == comparable_znodes(server.trees[-1])
    assert found.tree.sessions == server.trees[-1].sessions
    assert found.tree.wrapped_digest == server.trees[-1].wrapped_digest


def test_the_newest_intact_snapshot_is_used_and_the_others_are_reported(tmp_path: Path) -> None:
    whole = formats.snapshot()
    root = formats.place(
        tmp_path,
        {
            "snapshot.0": whole,
            "snapshot.2": whole[:-3],
            "snapshot.3.gz": gzip.compress(whole)[:-20],
            "log.1": formats.log(creates(1, 4)),
        },
    )
    found = importing.recover(layout.find(root), lambda _: None)
    assert (found.past.name, found.past.zxid, found.past.txns) == ("snapshot.0", 4, 4)
    assert [Path(each.where).name for each in found.report.findings] == ["snapshot.3.gz", "snapshot.2"]


def test_a_corrupt_snapshot_is_passed_over_only_on_request(tmp_path: Path) -> None:
    whole = formats.snapshot()
    files = {"snapshot.0": whole, "snapshot.2": whole.replace(b"quota", b"quote"), "log.1": formats.log(creates(1, 4))}
    with refused(r"snapshot\.2: the checksum.*--up-to 0x4 "):
        recovered(formats.place(tmp_path, files))
    assert recovered(tmp_path, 4).zxid == 4


def test_the_logs_before_the_snapshot_are_not_read(tmp_path: Path) -> None:
    files = {"snapshot.2": formats.snapshot(), "log.1": b"damaged", "log.3": formats.log(creates(3, 2))}
    assert recovered(formats.place(tmp_path, files)).zxid == 4


def test_an_end_zxid_does_not_excuse_damage_at_the_end_of_an_epoch(tmp_path: Path) -> None:
    first = formats.log(creates(0x100000001, 2)).replace(b"/z4294967298", b"/y4294967298")
    files = {"snapshot.0": formats.snapshot(), "log.100000001": first}
    formats.place(tmp_path, files | {"log.200000001": formats.log(creates(0x200000001, 1))})
    with refused("is corrupt.*--up-to 0x100000001 "):
        recovered(tmp_path, 0x200000001)


def test_nothing_is_imported_where_the_logs_end_before_a_snapshot_that_cannot_be_read(tmp_path: Path) -> None:
    whole = formats.snapshot()
    root = formats.place(tmp_path, {"snapshot.0": whole, "snapshot.9": b"ZKSN", "log.1": formats.log(creates(1, 4))})
    with refused(r"snapshot\.9: the file is truncated.*end before it, at 0x4.*--up-to 0x4"):
        recovered(root)
    assert recovered(root, 4).zxid == 4


def test_without_any_intact_snapshot_the_newest_one_is_reported(tmp_path: Path) -> None:
    root = formats.place(tmp_path, {"snapshot.0": b"", "snapshot.5": b"not one"})
    with pytest.raises(StorageError, match=r"none of the snapshots can be read; of the newest, .*snapshot\.5"):
        recovered(root)


@settings(max_examples=trials(60))
@given(st.data())
def test_every_flipped_bit_of_a_snapshot_is_found(
    tmp_path_factory: pytest.TempPathFactory, data: st.DataObject
) -> None:
    server = Server(5)
    server.run(30)
    content = bytearray(server.snapshot(30, 30))
    at = data.draw(st.integers(0, len(content) - 1).filter(lambda at: not 8 <= at < 16), label="at")
    content[at] ^= 1 << data.draw(st.integers(0, 7), label="bit")
    root = formats.place(tmp_path_factory.mktemp("flipped"), {"snapshot.1e": bytes(content)})
    with pytest.raises(StorageError, match=r"snapshot\.1e"):
        recovered(root)


@settings(max_examples=trials(60))
@given(st.integers(0, 1 << 16))
def test_a_log_truncated_anywhere_ends_with_its_last_complete_entry(
    tmp_path_factory: pytest.TempPathFactory, cut: int
) -> None:
    bodies = creates(1, 5)
    ends = [16 + sum(len(formats.entry(body)) for body in bodies[:count]) for count in range(6)]
    cut %= ends[-1] + 1
    for padding in (b"", bytes(300)):
        content = formats.log(bodies, padding=0)[:cut] + padding
        root = formats.place(tmp_path_factory.mktemp("cut"), {"snapshot.0": formats.snapshot(), "log.1": content})
        whole = sum(end <= cut for end in ends[1:])
        found = importing.recover(layout.find(root), lambda _: None, up_to_zxid=whole)
        assert found.past.zxid == whole
        # A smaller distance may cover only the leading zeros of a checksum.
        if cut > 16 and min(abs(cut - end) for end in ends) > 4:
            assert found.report.warnings if padding else found.report.findings
        if padding and cut >= 8:  # The rest of the header consists of zeros anyway.
            assert recovered(root).zxid == whole


def test_a_wrong_checksum_inside_a_log_names_file_offset_and_the_last_valid_txn(tmp_path: Path) -> None:
    bodies = creates(1, 5)
    content = bytearray(formats.log(bodies))
    third = 16 + sum(len(formats.entry(body)) for body in bodies[:2])
    content[third + 60] ^= 1
    root = formats.place(tmp_path, {"snapshot.0": formats.snapshot(), "log.1": bytes(content)})
    with refused(rf"log\.1 is corrupt from byte {third} .*--up-to 0x2 "):
        recovered(root)
    found = recovered(root, 2)
    assert (found.zxid, b"/z2" in found.tree.nodes, b"/z3" in found.tree.nodes) == (2, True, False)


def test_a_log_that_apaches_toolkit_has_repaired_does_not_replace_the_damaged_one(tmp_path: Path) -> None:
    content = bytearray(formats.log(creates(1, 2)))
    content[60] ^= 1
    files = {"snapshot.0": formats.snapshot(), "log.1": bytes(content), "log.1.fixed": formats.log(creates(1, 2))}
    with refused(r"log\.1 is corrupt"):
        recovered(formats.place(tmp_path, files))


def test_no_flipped_bit_makes_an_entry_the_last_one(tmp_path: Path) -> None:
    """A flip in an entry's length or end marker would look as if the server had died there."""
    content = formats.log(creates(1, 4))
    size = len(formats.entry(creates(1, 1)[0]))
    root = formats.place(tmp_path, {"snapshot.0": formats.snapshot()})
    for at, bit in itertools.product([16 + size + 8 + place for place in (0, 1, 2, 3, size - 9)], range(8)):
        damaged = bytearray(content)
        damaged[at] ^= 1 << bit
        formats.place(root, {"log.1": bytes(damaged)})
        with refused(rf"log\.1 is corrupt from byte {16 + size} .*--up-to 0x1 "):
            recovered(root)
        assert recovered(root, 1).zxid == 1


def test_zeros_over_the_beginning_of_the_last_entry_are_no_end_of_the_log(tmp_path: Path) -> None:
    content = formats.log(creates(1, 2), padding=0) + bytes(20) + formats.entry(creates(3, 1)[0])[20:] + bytes(99)
    with refused(r"log\.1 is corrupt.*--up-to 0x2 "):
        recovered(formats.place(tmp_path, {"snapshot.0": formats.snapshot(), "log.1": content}))


def test_garbage_after_the_end_of_a_log_is_harmless_if_the_next_log_continues_it(tmp_path: Path) -> None:
    """A disk may have stored the end of an unfinished write, but not its beginning."""
    first = formats.log(creates(1, 2), padding=0) + bytes(100) + formats.entry(creates(4, 1)[0])
    files = {"snapshot.0": formats.snapshot(), "log.1": first, "log.3": formats.log(creates(3, 2))}
    assert recovered(formats.place(tmp_path, files)).zxid == 4
    (tmp_path / "version-2" / "log.3").unlink()
    with refused(r"log\.1 is corrupt.*--up-to 0x2 "):
        recovered(tmp_path)


@settings(max_examples=trials(200))
@given(
    st.sampled_from([-11, -10, -1, 1, 2, 5, 7, 13, 14, 15, 16, 19, 20, 21]),
    st.binary(max_size=60),
    st.integers(0, 60),
    st.integers(-(1 << 63), (1 << 63) - 1),
)
def test_whatever_an_entry_holds_is_applied_or_refused(
    tmp_path_factory: pytest.TempPathFactory, kind: int, noise: bytes, at: int, session_id: int
) -> None:
    record = formats.create_ttl("/ab", b"data", formats.OPEN, 1, 5)
    record = record[:at] + noise + record[at + len(noise) :]
    bodies = [*creates(1, 1), formats.body(2, kind, record, session_id=session_id)]
    root = formats.place(
        tmp_path_factory.mktemp("noise"), {"snapshot.0": formats.snapshot(), "log.1": formats.log(bodies)}
    )
    try:
        tree = recovered(root).tree
        conversion.clean_up(tree, 2)
        assert len(list(conversion.records(tree, lambda _: None))) > 3
    except StorageError as error:
        assert "the txn 0x2, which cannot" in str(error) or "children of" in str(error)


@settings(max_examples=trials(200))
@given(st.binary(min_size=1, max_size=9), st.integers(16, 400))
def test_whatever_a_snapshot_holds_is_loaded_or_refused(
    tmp_path_factory: pytest.TempPathFactory, noise: bytes, at: int
) -> None:
    server = Server(2)
    server.run(20)
    content = server.snapshot(20, 20)[: -13 - 20 - 13]
    at = min(at, len(content))
    content = formats.sealed(content[:at] + noise + content[at + len(noise) :])
    root = formats.place(tmp_path_factory.mktemp("noise"), {"snapshot.14": content, "log.15": formats.log([])})
    try:
        tree = recovered(root, 20, ignores_digests=True).tree
        conversion.clean_up(tree, 20)
        assert len(list(conversion.records(tree, lambda _: None))) > 3
    except StorageError as error:
        assert "snapshot.14" in str(error) or "children of" in str(error) or "as old as" in str(error)


def test_missing_txns_are_named(tmp_path: Path) -> None:
    files = {"snapshot.0": formats.snapshot(), "log.1": formats.log(creates(1, 2)), "log.5": formats.log(creates(5, 2))}
    with refused("the txns between 0x2 and 0x5.*--up-to 0x2 "):
        recovered(formats.place(tmp_path, files))


def test_a_log_that_goes_back_to_what_was_never_there_is_refused(tmp_path: Path) -> None:
    bodies = [*creates(0x100000001, 2), *creates(0x200000001, 1), *creates(0x100000003, 1)]
    root = formats.place(tmp_path, {"snapshot.0": formats.snapshot(), "log.100000001": formats.log(bodies)})
    with refused("may mix two histories, from 0x100000003 on"):
        recovered(root)


def test_an_epoch_begins_with_its_first_txn(tmp_path: Path) -> None:
    files = {
        "snapshot.0": formats.snapshot(),
        "log.1": formats.log(creates(1, 2)),
        "log.300000001": formats.log(creates(0x300000001, 2)),
    }
    assert recovered(formats.place(tmp_path / "good", files)).zxid == 0x300000002
    files["log.300000001"] = formats.log(creates(0x300000002, 2))
    with refused("the txns between 0x2 and 0x300000002"):
        recovered(formats.place(tmp_path / "bad", files))


def test_a_request_that_3_9_could_not_read_has_no_zxid_of_its_own(tmp_path: Path) -> None:
    bodies = [*creates(1, 2), formats.body(2, formats.ERROR, formats.i32(-5)), *creates(3, 1)]
    root = formats.place(tmp_path, {"snapshot.0": formats.snapshot(), "log.1": formats.log(bodies)})
    assert recovered(root).zxid == 3


def test_an_unknown_txn_is_refused_as_newer(tmp_path: Path) -> None:
    root = formats.place(
        tmp_path, {"snapshot.0": formats.snapshot(), "log.1": formats.log([formats.body(1, 99, b"new")])}
    )
    with refused(r"txn 0x1, which cannot be read \(a txn of type 99 is not known; a newer"):
        recovered(root)


@pytest.mark.parametrize("name", ["snapshot.0", "log.1"])
def test_a_newer_file_format_is_refused(tmp_path: Path, name: str) -> None:
    files = {"snapshot.0": formats.snapshot(), "log.1": formats.log(creates(1, 1))}
    files[name] = files[name][:7] + b"\x03" + files[name][8:16] + b"another layout"
    with pytest.raises(StorageError, match="file format 3; only 2 is known") as caught:
        recovered(formats.place(tmp_path, files))
    assert isinstance(caught.value, FormatTooNewError) or name == "snapshot.0"


def test_a_log_without_a_snapshot_must_begin_at_the_beginning(tmp_path: Path) -> None:
    found = recovered(formats.place(tmp_path / "3.4", {"log.1": formats.log(creates(1, 3))}))
    assert (found.zxid, b"/z3" in found.tree.nodes) == (3, True)
    with pytest.raises(StorageError, match=r"no snapshot.*--log-directory"):
        recovered(formats.place(tmp_path / "half", {"log.4": formats.log(creates(4, 3))}))


def test_an_ensemble_may_have_had_some_leaders_before_its_first_txn(tmp_path: Path) -> None:
    """A 3.4 server that was always the leader has no snapshot. A parent's child count reveals missing txns."""
    session = formats.body(0x300000001, formats.CREATE_SESSION, formats.i32(4000))
    for created, path, is_whole in ((1, "/a", True), (2, "/a", False), (1, "/lost/a", False)):
        create = formats.body(0x300000002, formats.CREATE, formats.create(path, b"", formats.OPEN, created))
        root = formats.place(tmp_path / f"{created}{path}", {"log.300000001": formats.log([session, create])})
        if is_whole:
            assert b"/a" in recovered(root).tree.nodes
            continue
        with pytest.raises(StorageError, match="do not begin with a server's first txn"):
            recovered(root)


def test_a_digest_mismatch_is_refused_unless_digests_are_ignored(tmp_path: Path) -> None:
    server = Server(3)
    server.run(10)
    bodies = [*server.bodies, formats.body(11, formats.CREATE_SESSION, formats.i32(1), digest=12345)]
    root = formats.place(tmp_path, {"snapshot.0": server.snapshot(0, 0), "log.1": formats.log(bodies)})
    with refused("at 0xb fails the digest.*--up-to 0xa .*--ignore-digests"):
        recovered(root)
    assert recovered(root, ignores_digests=True).zxid == 11
    assert recovered(root, 10).zxid == 10


def test_a_snapshot_may_hold_part_of_the_txn_after_its_digest(tmp_path: Path) -> None:
    server = Server(8)
    server.run(12)
    whole = server.snapshot(7, 7)
    nodes = [formats.node(p.decode(), *parts) for p, *parts in server._visit(b"", itertools.repeat(8))]
    late = formats.snapshot(
        nodes,
        sessions=server.trees[7].sessions,
        acls={-1 - key: acl for key, acl in server.trees[-1].acls.items() if key != -1},
        digest=(7, server.trees[7].wrapped_digest),
    )
    assert late != whole
    files = {"snapshot.7": late, "log.1": formats.log(server.bodies)}
    assert comparable_znodes(recovered(formats.place(tmp_path / "good", files)).tree) == comparable_znodes(
        server.trees[-1]
    )
    files["log.1"] = formats.log(server.bodies[:7])
    with refused(r"snapshot\.7 is fuzzy"):
        recovered(formats.place(tmp_path / "bad", files))


@pytest.mark.parametrize("has_digests", [True, False])
def test_a_snapshot_that_holds_more_than_the_logs_is_refused(tmp_path: Path, has_digests: bool) -> None:
    """Servers before 3.6 write no digest, but the zxids in the znodes reveal it."""
    server = Server(4, digests=has_digests)
    server.run(20)
    fuzzy = server.snapshot(5 if has_digests else 12, 12, digest=has_digests)
    root = formats.place(tmp_path, {"snapshot.5": fuzzy, "log.1": formats.log(server.bodies[:9])})
    with refused(r"snapshot\.5 is fuzzy.* up to 0xc.*--up-to 0x9 "):
        recovered(root)
    formats.place(root, {"snapshot.0": server.snapshot(0, 0, digest=has_digests)})
    assert comparable_znodes(recovered(root, 9).tree) == comparable_znodes(server.trees[9])


@pytest.mark.parametrize("has_digests", [True, False])
def test_a_snapshot_beyond_the_end_zxid_is_not_used(tmp_path: Path, has_digests: bool) -> None:
    server = Server(6, digests=has_digests)
    server.run(20)
    files = {
        "snapshot.0": server.snapshot(0, 0, digest=has_digests),
        "snapshot.5": server.snapshot(5 if has_digests else 12, 12, digest=has_digests),
        "log.1": formats.log(server.bodies),
    }
    found = recovered(formats.place(tmp_path, files), 8)
    assert found.name == "snapshot.0"
    assert comparable_znodes(found.tree) == comparable_znodes(server.trees[8])
    with pytest.raises(StorageError, match="no snapshot is as old as 0x3"):
        recovered(formats.place(tmp_path / "late", {"snapshot.5": files["snapshot.5"]}), 3)


def test_snapshot_trailers_of_every_version_are_read(tmp_path: Path) -> None:
    for name, content in (
        ("3.5", formats.snapshot()),
        ("3.6", formats.snapshot(digest=(0, 0))),
        ("3.9", formats.snapshot(digest=(9, 1371985504), last_zxid=9)),
        ("3.9 without digest", formats.snapshot(last_zxid=9)),
    ):
        assert recovered(formats.place(tmp_path / name, {"snapshot.9": content}), 9).zxid == 9
    with pytest.raises(StorageError, match="which is no known ending"):
        recovered(formats.place(tmp_path / "more", {"snapshot.9": formats.snapshot() + b"more"}))


def test_a_directory_of_3_4_is_converted(tmp_path: Path) -> None:
    """3.4 has no digests and no /zookeeper/config, and its closeSession txns do not list the ephemerals."""
    owner = 0x0100000000000001
    bodies = [
        formats.body(0x100000001, formats.CREATE_SESSION, formats.i32(4000), session_id=owner),
        formats.body(
            0x100000002, formats.CREATE, formats.create("/e", b"", formats.OPEN, 1, ephemeral=True), session_id=owner
        ),
        formats.body(0x100000003, formats.CREATE, formats.create("/p", b"", formats.OPEN, 2), session_id=owner),
        formats.body(0x100000004, formats.CLOSE_SESSION, b"", session_id=owner),
    ]
    root = formats.place(tmp_path, {"snapshot.0": formats.snapshot(), "log.100000001": formats.log(bodies)})
    found = recovered(root)
    conversion.clean_up(found.tree, found.zxid)
    records = dict(conversion.records(found.tree, lambda _: None))
    assert sorted(records) == [b"/", b"/p", b"/zookeeper", b"/zookeeper/config", b"/zookeeper/quota"]
    assert found.tree.sessions == {}
    assert stat_of(records[b"/"]) == (0, 0, 0, 0, 0, 2, 0, 0, 0, 2, 0x100000004)
