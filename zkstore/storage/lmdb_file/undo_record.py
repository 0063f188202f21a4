"""The undo record that rolls back an LMDB file's newest batch, whose pages may not all have reached the disk.

Normally LMDB syncs all pages of a batch at once, before it writes the meta page. For a large batch, that stalls all
other fsyncs. So a checkpoint commits without a sync, and is flushed in chunks afterwards. A power cut in between could
leave the new meta page without its pages. Until the sync is complete, a small file beside `data.mdb` therefore holds
the old content of that meta page. Writing it back restores the previous state, because a batch writes only to free
pages.

    {"page": 0, "head": "...", "beside": "...", "check": "9d2c4a07"}

After such a power cut, a release that does not know this file finds a corrupt checkpoint, and recovers from a snapshot.
"""

from pathlib import Path
from typing import Final, NamedTuple

from zkstore.common import file_status
from zkstore.storage import checked_json
from zkstore.storage.durable_files import replace_file, storage_errors, sync_directory

NAME: Final = "way-back"


class UndoRecord(NamedTuple):
    """The meta page that the next batch will overwrite.

    Attributes:
        page: its number, 0 or 1.
        head: its content before the batch.
        beside: the other meta page, which the batch leaves unchanged. It shows whether the record still applies.
    """

    page: int
    head: bytes
    beside: bytes


def write(directory: Path, record: UndoRecord) -> None:
    """Write the undo record durably. Raises StorageError."""
    fields = {"page": record.page, "head": record.head.hex(), "beside": record.beside.hex()}
    replace_file(directory / NAME, checked_json.encode(fields))


def read(directory: Path) -> UndoRecord | None:
    """Return the undo record, or None if it is missing or unreadable.

    An unreadable record is ignored, because the record was complete before any batch relied on it.
    """
    try:
        fields = checked_json.decode((directory / NAME).read_bytes())
        return UndoRecord(int(fields["page"]), bytes.fromhex(fields["head"]), bytes.fromhex(fields["beside"]))
    except OSError, ValueError, TypeError, KeyError:
        return None


def remove(directory: Path) -> None:
    """Remove the undo record, once the newest batch is synced. Raises StorageError."""
    file = directory / NAME
    with storage_errors(file):
        if file_status.exists(file):
            file.unlink()
            sync_directory(directory)
