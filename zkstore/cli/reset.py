"""`zkstore reset`: sets a stopped member's data aside, so that it gets everything from its ensemble."""

from __future__ import annotations

from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from zkstore.cli.common import terminal
from zkstore.cli.common.parsing import Parser
from zkstore.errors import StorageError, ZkStoreError
from zkstore.storage import directory, history_archive
from zkstore.storage.inspection.stored_log import StoredLog
from zkstore.storage.lock import holder_of

_EPILOG: Final = """\
Nothing is deleted. The data moves to DIR/former-TIME, which `zkstore inspect`, `diff` and `restore` read, and myid
stays. Reset one member at a time, while the others serve. `zkstore manual recovery` covers the other cases.

example:
  zkstore reset /var/lib/zkstore
"""


def main(arguments: list[str]) -> int:
    """Run the command. The exit code is 1 if the data was not set aside."""
    description = "Set a stopped member's data aside. At its next start, it gets the tree from the other servers."
    parser = Parser("reset", description, epilog=_EPILOG)
    parser.add_argument("directory", type=Path, metavar="DIR", help="the member's data directory")
    parser.add_argument("--log-directory", type=Path, metavar="DIR", help="its dataLogDir, if it has one")
    options = parser.parse(arguments)
    try:
        kept = _reset(options.directory, options.log_directory)
    except (ZkStoreError, OSError) as error:
        terminal.print_error(f"zkstore reset: {error}")
        return 1
    print(f"the old data is in {kept}\nstart the server with its zoo.cfg, and it gets the tree from the others")
    return 0


def _reset(root: Path, log_directory: Path | None) -> Path:
    place = directory.locate(root, log_directory)
    if place.format.exists():
        if holder := holder_of(place.root):
            raise ZkStoreError(f"{root} is in use by {holder}; stop that server first")
        if not place.log.exists() and (log_directory is None or place.log_root != place.root):
            raise ZkStoreError(
                f"there is no log in {place.log_root}. Give the server's dataLogDir as --log-directory, or give {root}"
                " itself if the log is lost"
            )
        _check_own_log(place)
    kept = history_archive.move(place)
    if kept is None:
        raise ZkStoreError(f"{root} holds no data of a server; name the dataDir of its zoo.cfg")
    return kept


def _check_own_log(place: directory.DataDirectory) -> None:
    """Raise ZkStoreError if a separate log is another server's. Damage is no reason to refuse."""
    with suppress(StorageError), closing(StoredLog(place.log)) as log:
        if place.log_root != place.root and log.store_id != directory.store_id(place):
            raise ZkStoreError(f"the log in {place.log_root} is not that of {place.root}; give its own dataLogDir")
