"""A stored value that zkstore cannot have written is reported as damage, and is never used."""

from contextlib import closing
from hashlib import sha256
from pathlib import Path

import lmdb
import pytest
from msgpack import packb

from tests.storage.histories import History, create, flip, send
from tests.storage.sample_stores import put_row
from zkstore.errors import DamageError, FormatTooNewError
from zkstore.protocol import versions
from zkstore.protocol.messages import ENROLLED, FRESH, LOST
from zkstore.storage import checked_json, directory, end_marker, image_check, quarantine, tree_image
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.log import FORMAT_VERSION, Log, check_metadata
from zkstore.storage.log_metadata import Epochs, read_log_metadata
from zkstore.storage.segment_chain import SegmentEnd
from zkstore.storage.tree_image import ImageMark

ID = b"i" * 16
INT64_MAX = (1 << 63) - 1
LONG_PATH = b"/" + b"x" * 511

# --- small files ------------------------------------------------------------------------------------------


@pytest.mark.parametrize("content", [b"7", b"null", b'"text"', b"[]", b"{}", b'{"zxid": 1, "check": "00000000"}'])
def test_only_a_json_object_with_its_checksum_is_decoded(content: bytes) -> None:
    with pytest.raises(ValueError, match=r"expected fields|checksum"):
        checked_json.decode(content)


@pytest.mark.parametrize("zxid", ["1", 1.5, None])
def test_a_shutdown_marker_holds_whole_numbers(tmp_path: Path, zxid: object) -> None:
    (tmp_path / "clean").write_bytes(checked_json.encode({"zxid": zxid, "digest": 2, "time_ms": 3}))
    with pytest.raises(DamageError, match="not whole numbers"):
        checked_json.read_shutdown_marker(tmp_path / "clean")


def test_a_flipped_bit_anywhere_in_the_end_marker_is_noticed(tmp_path: Path) -> None:
    with closing(end_marker.EndMarker(tmp_path, tmp_path, ID)) as marker:
        marker.reopen()
        marker.write(Epochs(2, 1), SegmentEnd(3, 4))
    assert end_marker.read(tmp_path) == (ID, 2, 1, 3, 4)
    file = tmp_path / end_marker.NAME
    intact = file.read_bytes()
    for at in range(len(intact)):
        file.write_bytes(flip(intact, at))
        with pytest.raises(DamageError, match="checksum"):
            end_marker.read(tmp_path)


@pytest.mark.parametrize("fields", [{"format_version": 1}, {"format_version": 1, "store_id": "xy"}, {"store_id": "ab"}])
def test_a_format_file_needs_a_version_and_an_id(tmp_path: Path, fields: dict[str, object]) -> None:
    (tmp_path / "format").write_bytes(checked_json.encode(fields))
    with pytest.raises(DamageError):
        directory.store_id(directory.locate(tmp_path))


def test_a_directory_opens_up_to_the_newest_known_version_of_its_ensemble(tmp_path: Path) -> None:
    layout = directory.locate(tmp_path)
    content = {"format_version": 2, "store_id": ID.hex()}
    layout.format.write_bytes(checked_json.encode({**content, "ensemble_version": versions.SUPPORTED.most}))
    assert directory.store_id(layout) == ID
    layout.format.write_bytes(checked_json.encode({**content, "ensemble_version": versions.SUPPORTED.most + 1}))
    with pytest.raises(FormatTooNewError, match="has moved to version"):
        directory.store_id(layout)


# --- the log's metadata -----------------------------------------------------------------------------------


def metadata(**changes: object) -> dict[bytes, bytes]:
    values = {"enrolment": FRESH, "epochs": (0, 0), "format_version": FORMAT_VERSION, "start": (0, 0)} | changes
    return {name.encode(): packb(values[name]) for name in sorted(values) if values[name] is not None}


@pytest.mark.parametrize(
    ("name", "valid", "invalid"),
    [
        ("enrolment", FRESH, FRESH - 1),
        ("enrolment", ENROLLED, ENROLLED + 1),
        ("epochs", (0, 0), None),
        ("epochs", (0, 0), (0, -1)),
        ("epochs", (1, 1), (1.0, 1)),
        ("start", (INT64_MAX, 0), (INT64_MAX + 1, 0)),
        ("given_up", (1, 2), (1, 2, 3)),
        ("renewed", (0, 2), (-1, 2)),
        ("settled_epoch", 0, -1),
    ],
)
def test_the_metadata_of_a_log_is_complete_and_in_range(name: str, valid: object, invalid: object) -> None:
    check_metadata(metadata(**{name: valid}), Path("log"))
    with pytest.raises(DamageError, match="metadata is corrupt"):
        check_metadata(metadata(**{name: invalid}), Path("log"))


def test_a_name_that_is_out_of_order_in_the_metadata_is_damage() -> None:
    with pytest.raises(DamageError, match="out of order"):
        check_metadata(metadata() | {b"ctore_id": packb(ID)}, Path("log"))


def test_a_log_without_tables_has_no_metadata(tmp_path: Path) -> None:
    lmdb.open(str(tmp_path)).close()
    with pytest.raises(DamageError, match="nothing in this log"):
        read_log_metadata(tmp_path)


@pytest.mark.parametrize(
    ("epochs", "ensemble_id", "kept"),
    [
        ((1, 1), ID[1:], (1, None)),
        ((7, 1), ID.decode(), (7, None)),
        ((-7, 1), ID, (0, ID)),
        (("7", 1), ID, (0, ID)),
        (7, ID, (0, None)),
    ],
)
def test_only_plausible_values_are_carried_over_from_a_quarantined_log(
    tmp_path: Path, epochs: object, ensemble_id: object, kept: tuple[int, bytes | None]
) -> None:
    layout = directory.locate(tmp_path)
    Log(layout.log).close()
    put_row(layout.log, b"meta", b"epochs", packb(epochs))
    put_row(layout.log, b"meta", b"ensemble_id", packb(ensemble_id))
    quarantined = quarantine.begin(layout, DamageError("damage"))
    with closing(Log(layout.log)) as log:
        quarantine.finish(quarantined, log)
        assert (log.epochs.accepted, log.ensemble_id) == kept
        assert log.enrolment == LOST


# --- images -----------------------------------------------------------------------------------------------


@pytest.fixture
def mark(tmp_path: Path) -> ImageMark:
    """Write an image into `tmp_path`, with the longest short path and the shortest long one."""
    history, image = History(), Checkpoint(tmp_path)
    history.add(create(LONG_PATH), create(LONG_PATH[:-1]))
    image.begin()
    return send(history, image)


@pytest.mark.parametrize("change", [{"zxid": INT64_MAX + 1}, {"crc": -1}, {"digest": 1.0}, {"unknown": 1}])
def test_the_mark_of_an_image_holds_numbers_in_range(change: dict[str, object]) -> None:
    fields = {"format_version": 1, "zxid": INT64_MAX, "digest": 0, "crc": 0}
    assert tree_image.decode_mark(packb(fields), Path("tree")) == ImageMark(INT64_MAX, 0, 0)
    with pytest.raises(DamageError, match="mark cannot be read"):
        tree_image.decode_mark(packb(fields | change), Path("tree"))


@pytest.mark.parametrize(
    ("table", "key", "value", "message"),
    [
        (b"meta", b"mark", None, "metadata"),
        (b"meta", b"sessions", packb(7), "session cannot be read"),
        (b"long", b"key", b"x", "is damaged"),
        (b"znodes", LONG_PATH[:-1], None, "is damaged"),
    ],
    ids=["mark", "sessions", "long", "znodes"],
)
def test_a_check_of_an_image_refuses_what_a_load_refuses(
    tmp_path: Path, mark: ImageMark, table: bytes, key: bytes, value: bytes | None, message: str
) -> None:
    put_row(tmp_path, table, key, value)
    with pytest.raises(DamageError, match=message):
        tree_image.load(tmp_path)
    with pytest.raises(DamageError, match=message):
        image_check.check(tmp_path, mark, lambda: None)


def test_an_image_must_have_the_mark_that_it_was_written_with(tmp_path: Path, mark: ImageMark) -> None:
    assert image_check.check(tmp_path, None, lambda: None) == mark
    image_check.check_head(tmp_path, mark)
    with pytest.raises(DamageError, match="was written with"):
        image_check.check_head(tmp_path, mark._replace(crc=mark.crc ^ 1))


def test_a_long_path_must_be_stored_under_its_hash(tmp_path: Path, mark: ImageMark) -> None:
    file, key = tmp_path / "data.mdb", sha256(LONG_PATH).digest()
    assert (tree_image.long_key(LONG_PATH), tree_image.long_key(LONG_PATH[:-1])) == (key, None)
    file.write_bytes(file.read_bytes().replace(key, flip(key, 0)))
    with pytest.raises(DamageError, match="wrong key"):
        image_check.check(tmp_path, mark, lambda: None)


def test_a_log_is_not_taken_for_an_image(tmp_path: Path) -> None:
    Log(tmp_path).close()
    with pytest.raises(DamageError, match="it has no long, znodes"):
        tree_image.load(tmp_path)
