"""Reads zkstore's files without its code, as the manual's page `formats` says. The layouts come from its tables."""

import json
import re
import struct
from collections.abc import Iterator
from functools import cache
from hashlib import sha256
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple
from zlib import crc32, decompress

import lmdb
import msgpack

PAGE = Path(__file__).parents[2] / "zkstore" / "manual" / "formats.md"
_CODES = {"u8": "B", "i32": "i", "u32": "I", "i64": "q", "u64": "Q"}
OPEN_ACL = [[31, "world", "anyone"]]


class Image(NamedTuple):
    zxid: int
    records: dict[bytes, bytes]
    sessions: dict[int, Any]


@cache
def table(heading: str) -> list[list[str]]:
    """Return the cells of the table below a heading of the page."""
    section = PAGE.read_text().split(f"# {heading}\n")[1].split("\n#")[0]
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in section.splitlines() if line[:1] == "|"][2:]


def names(cell: str) -> list[str]:
    return re.findall(r"`(.+?)`", cell)


def split(heading: str, data: bytes) -> tuple[Any, bytes, bytes]:
    """Return the fields of a layout, their bytes without the last four, and what follows them."""
    codes = {
        name: _CODES.get(row[1]) or row[1].replace(" bytes", "s") for row in table(heading) for name in names(row[0])
    }
    layout = struct.Struct(">" + "".join(codes.values()))
    fields = SimpleNamespace(**dict(zip(codes, layout.unpack_from(data), strict=True)))
    return fields, data[: layout.size - 4], data[layout.size :]


def unpack(data: bytes) -> Any:
    return msgpack.unpackb(data, strict_map_key=False)


def rows(folder: Path, name: bytes) -> dict[bytes, bytes]:
    with lmdb.open(str(folder), readonly=True, lock=False, max_dbs=1) as env:
        database = env.open_db(name, create=False)
        with env.begin(database) as view:
            return {bytes(key): bytes(value) for key, value in view.cursor()}


def small_file(path: Path) -> Any:
    fields = json.loads(path.read_text())
    check = fields.pop("check")
    assert check == f"{crc32(json.dumps(fields, sort_keys=True).encode()):08x}"
    return fields


def znode(record: bytes) -> SimpleNamespace:
    length = int.from_bytes(record[:4], signed=True)
    stat, _, extras = split("Record", record[4 + max(length, 0) :])
    data = None if length < 0 else record[4 : 4 + length]
    return SimpleNamespace(data=data, stat=stat, acl=unpack(extras)[1] if extras else OPEN_ACL)


def _checked(mark: Any, records: dict[bytes, bytes], sessions: Any) -> Image:
    parts = [path + record for path, record in records.items()]
    parts += [struct.pack(">qq", number, timeout_ms) + password for number, (timeout_ms, password) in sessions.items()]
    assert sum(map(crc32, parts)) % 2**64 == mark["digest"]
    return Image(mark["zxid"], records, sessions)


def image(folder: Path) -> Image:
    if folder.name != "tree":
        assert int((folder / "checksum").read_text(), 16) == crc32((folder / "data.mdb").read_bytes())
    records, meta = rows(folder, b"znodes"), rows(folder, b"meta")
    for key, value in rows(folder, b"long").items():
        end = 4 + int.from_bytes(value[:4])
        assert sha256(value[4:end]).digest() == key
        records[value[4:end]] = value[end:]
    return _checked(unpack(meta[b"mark"]), records, unpack(meta[b"sessions"]))


def _segments(data: bytes) -> Iterator[bytes]:
    while data:
        envelope, checked, data = split("Envelope", data)
        assert crc32(checked) == envelope.crc
        yield data[: envelope.length]
        data = data[envelope.length :]


def _journal(folder: Path) -> Iterator[bytes]:
    slots = [split("Generation", (folder / "generation").read_bytes()[at:]) for at in (0, 4096)]
    generation = max((slot for slot, checked, _ in slots if crc32(checked) == slot.crc), key=lambda slot: slot.number)
    assert generation.magic == b"zkG1"
    if generation.is_closed:
        return
    content = (folder / "journal").read_bytes()
    sectors = list(struct.iter_unpack(">508sI", content))
    assert all(crc32(payload, number) == crc for number, (payload, crc) in enumerate(sectors))
    payloads = b"".join(payload for payload, _ in sectors)
    assert struct.unpack_from(">QI", payloads) == (generation.number, len(content))
    for at in range(8 * 508, len(payloads), 8 * 508):
        record, _, rest = split("Journal", payloads[at:])
        if record.key == generation.key and crc32(rest[: record.length]) == record.crc:
            yield from _segments(rest[: record.length])


def _txns(segments: list[bytes], end: list[int]) -> dict[int, Any]:
    txns: dict[int, Any] = {}
    for segment in segments:
        header, checked, body = split("Segment", segment)
        assert (header.magic, header.body_bytes, header.crc) == (b"zkS", len(body), crc32(checked + body))
        if header.first_zxid > end[0]:
            assert [header.prev_zxid, header.prev_crc] == end
            end = [header.first_zxid + header.count - 1, header.crc]
            notes_end = 4 + int.from_bytes(body[:4]) if header.format == 2 else 0
            txns.update(enumerate(unpack(body[notes_end:]), header.first_zxid))
    return txns


def log(folder: Path) -> tuple[dict[str, Any], dict[int, Any]]:
    """Return the metadata, and the txns by zxid."""
    meta = {key.decode(): unpack(value) for key, value in rows(folder, b"meta").items()}
    segments = [*_segments(b"".join(rows(folder, b"segments").values())), *_journal(folder)]
    return meta, _txns(segments, meta.get("start", [0, 0]))


def backup(path: Path) -> tuple[list[Image], dict[int, Any]]:
    """Return the images, and the txns by zxid."""
    content = path.read_bytes()
    trailer = split("Trailer", content[-24:])[0]
    assert re.match(rb"zkstore backup [23]\n", content)
    assert (trailer.magic, trailer.crc) == (b"zkstore end\n", crc32(trailer.offset.to_bytes(8)))

    def block(offset: int, kind: int) -> Any:
        head, _, rest = split("Block", content[offset:])
        assert (head.kind, head.crc) == (kind, crc32(bytes([kind]) + rest[: head.length]))
        return unpack(decompress(rest[: head.length]))

    def items(entry: Any, kind: int) -> list[Any]:
        return [item for _, offset in entry["blocks"] for item in block(offset, kind)]

    index = block(trailer.offset, 3)
    images = [_checked(entry, dict(items(entry, 1)), entry["sessions"]) for entry in index["images"]]
    return images, _txns(items(index["log"], 2), index["log"]["start"]) if index["log"] else {}


class Tree:
    """An image with the later txns applied. It does not count for quotas."""

    def __init__(self, start: Image, txns: dict[int, Any]) -> None:
        self.znodes = {path: znode(record) for path, record in start.records.items()}
        self.sessions = set(start.sessions)
        for zxid, txn in txns.items():
            if zxid > start.zxid:
                self._apply(zxid, *txn)

    def _apply(self, zxid: int, kind: int, session_id: int, _cxid: int, time_ms: int, *items: Any) -> None:
        row = next(row for row in table("Txn") if row[0] == str(kind))
        txn = SimpleNamespace(**dict(zip(names(row[2]), items, strict=True)))
        match row[1]:
            case "createSession":
                self.sessions.add(session_id)
            case "closeSession":
                self.sessions.discard(session_id)
                for path in txn.paths:
                    self._delete(zxid, path)
            case "create":
                new = self.znodes[txn.path] = znode(bytes(72))
                new.acl = txn.acl or OPEN_ACL
                owner = txn.owner if txn.owner in self.sessions else 0
                vars(new.stat).update(czxid=zxid, pzxid=zxid, ctime_ms=time_ms, ephemeral_owner=owner)
                self._set(zxid, time_ms, txn.path, txn.data, 0)
                self._count(zxid, txn.path, 1)
            case "delete":
                self._delete(zxid, txn.path)
            case "setData":
                self._set(zxid, time_ms, txn.path, txn.data, txn.version)
            case "reconfig":
                self._set(zxid, time_ms, b"/zookeeper/config", txn.data, -1)
            case "setACL":
                self.znodes[txn.path].acl, self.znodes[txn.path].stat.aversion = txn.acl, txn.aversion
            case "multi":
                for change in txn.changes:
                    self._apply(zxid, *change)

    def _set(self, zxid: int, time_ms: int, path: bytes, data: bytes | None, version: int) -> None:
        self.znodes[path].data = data
        vars(self.znodes[path].stat).update(mzxid=zxid, mtime_ms=time_ms, version=version, data_length=len(data or b""))

    def _delete(self, zxid: int, path: bytes) -> None:
        del self.znodes[path]
        self._count(zxid, path, -1)

    def _count(self, zxid: int, child: bytes, difference: int) -> None:
        stat = self.znodes[child.rpartition(b"/")[0] or b"/"].stat
        vars(stat).update(pzxid=zxid, cversion=stat.cversion + 1, num_children=stat.num_children + difference)
