"""The JSON lines format for a tree, which any program can read and write, and its writer.

`zkstore manual formats` has the layout. Zxids and session ids are strings, because many JSON parsers keep only 53 bits.
A tombstone (`model.sessions`) is exported too, so that the new server finishes closing its session.

Importing an exported file gives a tree with the same digest. An edited file is accepted if the digest is removed from
the first line. A znode then needs only its path. Its data may also be any JSON value, which is stored exactly as
written.
"""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, Final

from zkstore.common.progress import CountReport, Stage
from zkstore.errors import StorageError
from zkstore.model import record as records_
from zkstore.model.acl import OPEN_ACL
from zkstore.model.integers import hex_text
from zkstore.offline.backup.atomic_files import atomic_write
from zkstore.offline.backup.compressed_files import compressing
from zkstore.offline.backup.content import TreeContent, verified_znodes, znode_count
from zkstore.storage.log_metadata import Epochs

FORMAT: Final = "zkstore tree"
FORMAT_VERSION: Final = 2
PLAIN_VERSION: Final = 1
"""The version of a file in which no sequence counter has overflowed. All releases read it."""

_PROGRESS_LINES: Final = 10_000
ZXIDS: Final = ("czxid", "mzxid", "pzxid")

# --- writing --------------------------------------------------------------------------------------


def write(content: TreeContent, epochs: Epochs, out: Path, progress: Callable[[str], None]) -> int:
    """Write a new file, gzipped if its name ends in .gz, and return the number of znodes. Raises StorageError."""
    if out.exists():
        raise StorageError("this exists, and nothing is ever overwritten", where=out, advice="Name a new file")
    count = 0
    with atomic_write(out) as packed_file, compressing(packed_file, out) as file:
        for line in lines(content, epochs, progress):
            file.write(line)
            if b'"path' in line[:8]:  # A znode's line begins with the key "path" or "path_base64".
                count += 1
    return count


def lines(content: TreeContent, epochs: Epochs, progress: Callable[[str], None] = lambda _: None) -> Iterator[bytes]:
    """Yield all lines, each with its newline."""
    header = {
        "format": FORMAT,
        "version": version_of(content.znodes()),
        "zxid": hex_text(content.zxid),
        "digest": f"{content.digest:016x}",
        "epochs": list(epochs),
    }
    yield _line(header)
    for number, session in content.sessions.items():
        yield _line({"session": hex_text(number), "timeout_ms": session.timeout_ms, "password": session.password.hex()})
    total = znode_count(content)
    for count, (path, record) in enumerate(verified_znodes(content), 1):
        yield _line(as_json(path, record))
        if count % _PROGRESS_LINES == 0:
            progress(CountReport(count, total, "znodes written", Stage.WRITE_ZNODES))


def version_of(znodes: Iterable[tuple[bytes, bytes]]) -> int:
    """Return the format version that these znodes need."""
    return FORMAT_VERSION if any(map(_has_overflowed, znodes)) else PLAIN_VERSION


def as_json(path: bytes, record: bytes) -> dict[str, Any]:
    """Return the JSON object for a znode's line."""
    stat = records_.stat_of(record)
    extras = records_.extras_of(record)
    acl = OPEN_ACL if extras is None else extras.acl
    shown: dict[str, Any] = stat._asdict()
    for name in (*ZXIDS, "ephemeral_owner"):
        shown[name] = hex_text(shown[name])
    return {
        **_text("path", path),
        **_text("data", records_.data_of(record)),
        "stat": shown,
        "acl": [list(entry) for entry in acl],
        "owner": hex_text(stat.ephemeral_owner if extras is None else extras.owner),
        **({"overflowed": True} if extras is not None and extras.has_overflowed else {}),
    }


def _has_overflowed(znode: tuple[bytes, bytes]) -> bool:
    """Return whether a znode's sequence counter has overflowed. The last byte rules out most records cheaply."""
    _, record = znode
    return record[-1] == records_.OVERFLOWED_END and records_.counter_has_overflowed(record)


def _text(name: str, raw: bytes | None) -> dict[str, str | None]:
    if raw is None:
        return {name: None}
    try:
        return {name: raw.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": b64encode(raw).decode()}


def _line(content: dict[str, Any]) -> bytes:
    return json.dumps(content, ensure_ascii=False, separators=(",", ":")).encode("utf-8", "surrogatepass") + b"\n"
