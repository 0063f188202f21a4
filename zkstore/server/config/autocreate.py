"""ZooKeeper's two settings that keep a server whose disk is missing from serving an empty tree.

`datadir.autocreate=false` demands that the directories exist. `db.autocreate=false` demands data, or the file
`initialize`, with which the operator allows one first start. With neither data nor that file, a standalone server
refuses to start, and a member waits to join an ensemble that exists.

Source: ZooKeeper Administrator's Guide, "Disabling data directory autocreation" and "Enabling db existence validation".
"""

import os
import shlex
from pathlib import Path

from zkstore.common import file_status
from zkstore.errors import DirectoryUnusableError
from zkstore.server.config.config import Config
from zkstore.storage import directory
from zkstore.storage.durable_files import storage_errors, sync_directory, unusable


def may_begin_empty(config: Config) -> bool:
    """Return whether this start may begin a new tree."""
    return config.db_autocreate or os.path.lexists(_initialize_file(config))


def check(config: Config) -> None:
    """Raise DirectoryUnusableError if the start would create what the settings forbid. This writes nothing."""
    layout = directory.locate(config.data_dir, config.data_log_dir)
    for root in layout.roots:
        if not config.datadir_autocreate and _is_missing(root):
            raise DirectoryUnusableError(
                "this directory is missing, and datadir.autocreate is false",
                where=root,
                advice="Mount its disk, or correct the path. For a first start, create the directory",
            )
    if config.ensemble is not None or may_begin_empty(config):
        return
    # `directory.prepare` has better advice for Apache's data.
    if (
        _is_missing(layout.format)
        and _is_missing(layout.log / "data.mdb")
        and not directory.has_apache_data(layout.root)
    ):
        raise DirectoryUnusableError(
            "there is no data here, and db.autocreate is false",
            where=layout.root,
            advice="Mount its disk, or correct the path. To begin with an empty tree, create the file"
            f" {shlex.quote(str(_initialize_file(config).absolute()))}",
        )


def delete_initialize_file(config: Config) -> None:
    """Delete the file `initialize`, so that it allows no later start. Raises StorageError."""
    path = _initialize_file(config)
    if not config.db_autocreate and os.path.lexists(path):
        with storage_errors(path):
            path.unlink()
            sync_directory(path.parent)


def _initialize_file(config: Config) -> Path:
    return config.data_dir / "initialize"


def _is_missing(path: Path) -> bool:
    """Return whether a path is certainly missing. Raises DirectoryUnusableError if that is unknown."""
    try:
        return not file_status.exists(path)
    except OSError as error:
        raise unusable(path, error) from error
