"""Writes, opens and reads LMDB files."""

from pathlib import Path

import lmdb

from zkstore.storage.lmdb_file.page_file import PageFile
from zkstore.storage.lmdb_file.tables import Table, tables


def write(path: Path, rows: dict[bytes, bytes | None]) -> None:
    """Write the rows in one transaction. None deletes a row."""
    path.mkdir(exist_ok=True)
    env = lmdb.open(str(path), max_dbs=2, map_size=64 << 20)
    database = env.open_db(b"rows")
    with env.begin(write=True) as batch:
        for key, value in rows.items():
            if value is None:
                batch.delete(key, db=database)
            else:
                batch.put(key, value, db=database)
    env.close()


def opened(file: PageFile) -> Table:
    return tables(file, file.newest())[b"rows"]


def content(table: Table, start: bytes = b"", stop: bytes | None = None) -> dict[bytes, bytes]:
    return {key: value for rows in table.slices(start, stop) for key, value in rows}
