"""`inspect log`: prints the decoded txns."""

import argparse
import sys
from collections import deque
from collections.abc import Iterator
from datetime import datetime
from functools import cache
from typing import Any

from zkstore import time_parsing
from zkstore.cli.common.acl_format import shown_acl
from zkstore.cli.common.parsing import positive
from zkstore.cli.common.screen import Screen, data_value, origin_text, origin_value, path_text, preview
from zkstore.cli.common.terminal import counted
from zkstore.cli.inspect.arguments import path_of
from zkstore.cli.inspect.context import Context
from zkstore.common.abridging import first_few
from zkstore.errors import RequestError, StorageError
from zkstore.model import zxid as zxids
from zkstore.model.acl import SUPER, USER_SCHEMES
from zkstore.model.escaping import escape_line
from zkstore.model.identity_names import identity_text
from zkstore.model.integers import hex_text, signed64
from zkstore.model.origins import Origin
from zkstore.model.record import ttl_ms_of
from zkstore.model.txns import CreateTxn, SetDataTxn, Txn, paths_of
from zkstore.offline.inspection import txn_listing
from zkstore.offline.inspection.origins import OriginNotes
from zkstore.offline.inspection.source import NO_LOG, Source


def add_arguments(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("--from", dest="since", metavar="ZXID|TIME", help="start at this zxid or time")
    parser.add_argument(
        "--to", dest="until", metavar="ZXID|TIME", help="end at this zxid or time, inclusive (like --at)"
    )
    parser.add_argument("--path", metavar="ZNODE", help="show only txns that change this znode or its subtree")
    parser.add_argument("--session", metavar="ID", help="show only txns of this session")
    parser.add_argument("--login", type=_login, metavar="WHO", help="show only txns of this login, such as x509:CN=dev")
    if name == "log":
        parser.add_argument("--tail", type=positive, metavar="N", help="show only the last N of these txns")


def selected(
    source: Source, options: argparse.Namespace, screen: Screen
) -> tuple[Iterator[tuple[int, Txn]], OriginNotes]:
    """Return the txns that the options select, and notes on which client each session belongs to.

    The notes are updated as the caller iterates over the txns.
    """
    after_zxid = 0 if options.since is None else zxid_before(source, options.since)
    if options.after is not None:
        after_zxid = max(after_zxid, time_parsing.require_zxid(options.after))
    until = options.until if options.until is not None else options.at
    up_to_zxid = source.info.end.zxid if until is None else source.resolve_until(until)
    first_zxid = max(after_zxid, source.info.start.zxid)
    is_whole = options.path is None and options.session is None
    # Only within one epoch is the difference of two zxids the number of txns.
    is_countable = is_whole and zxids.epoch_of(first_zxid) == zxids.epoch_of(up_to_zxid)
    origins = source.origins(up_to_zxid=after_zxid)
    txns = txn_listing.list_txns(
        source,
        after_zxid,
        up_to_zxid,
        path=None if options.path is None else path_of(options.path),
        session_id=None if options.session is None else _session(options.session),
        origins=origins,
        progress=screen.progress("txns", up_to_zxid - first_zxid if is_countable else None),
    )
    return txns if options.login is None else _of_login(source, txns, origins, options.login), origins


def _login(text: str) -> str:
    """Return a login as the log shows it. The message does not repeat the text, which may hold a password."""
    scheme, _, name = text.partition(":")
    if not (text == SUPER.scheme or (scheme in USER_SCHEMES and name)):
        raise argparse.ArgumentTypeError(
            "give x509:SUBJECT, sasl:USER, digest:USER or super. The log has no roles; `zkstore access role:NAME` lists"
            " a role's logins"
        )
    return identity_text((scheme, name))


def _of_login(
    source: Source, txns: Iterator[tuple[int, Txn]], origins: OriginNotes, login: str
) -> Iterator[tuple[int, Txn]]:
    """Yield the txns of one login, and warn at the end if the log does not tell whose some others are."""
    has_login = cache(lambda origin: login in map(identity_text, origin.identities))
    unknown = 0
    for zxid, txn in txns:
        origin = origins.at(txn.session_id, zxid)
        if origin is None:
            unknown += bool(txn.session_id and paths_of(txn))
        elif has_login(origin):
            yield zxid, txn
    if unknown:
        source.report.warn(f"this log does not say who made {counted(unknown, 'write')}; --login leaves such ones out")


def run(context: Context) -> int:
    """Print one line per txn, oldest first."""
    source, options, screen = context.source, context.options, context.screen
    count = 0
    lines = _Lines(screen, source)
    txns, origins = selected(source, options, screen)
    entries = ((zxid, txn, origins.at(txn.session_id, zxid)) for zxid, txn in txns)
    shown = deque(entries, min(options.tail, sys.maxsize)) if options.tail else entries
    for zxid, txn, origin in context.page(shown, zxids.text):
        count += 1
        logged = source.as_logged(zxid, txn)
        if screen.is_json:
            screen.value({**_value(zxid, txn, logged), "origin": origin_value(origin)})
        else:
            screen.line(lines.text(zxid, txn, origin, logged))
    if not count and not screen.is_json:
        of_login = "" if options.login is None else " of exactly this login; without --login, each txn shows its own"
        screen.note(f"no txns{of_login}" if source.info.first_time_ms is not None else NO_LOG)
    return 0


def zxid_before(source: Source, text: str) -> int:
    """Return the zxid that precedes the first txn selected by `--from`."""
    zxid = source.zxid_of(text)
    if zxid is not None:
        return zxid - 1
    time_ms = time_parsing.time_ms_of(text, time_parsing.now_ms())
    return source.zxid_at(time_ms - 1) or 0


def _session(text: str) -> int:
    """Parse a session id. It is decimal if it has only decimal digits, and otherwise hexadecimal."""
    try:
        number = int(text, 16 if text[:2].lower() == "0x" or not text.lstrip("-").isdecimal() else 10)
    except ValueError as error:
        raise StorageError(f"{text!r} is not a session id; write it as 0x100000000000001") from error
    return signed64(number)


class _Lines:
    """Formats txns as lines. It caches the time and session columns, which usually repeat from txn to txn."""

    def __init__(self, screen: Screen, source: Source) -> None:
        self._column = cache(lambda name: screen.colour(f"{name:<13}", "cyan"))
        self._has_origins = "apache" not in source.info.formats
        self._second = -1
        self._time = ""
        self._session_id = 0
        self._session = f"{hex_text(0):>18}"
        self._origin: Origin | None = None
        self._from = ""

    def text(self, zxid: int, txn: Txn, origin: Origin | None, logged: dict[str, Any] | None) -> str:
        """Format one txn. `logged`, if given, has the fields as Apache's log stores them, and is shown instead."""
        second, rest = divmod(txn.time_ms, 1000)
        if second != self._second:
            self._second = second
            self._time = _time_text(second)
        if txn.session_id != self._session_id or origin is not self._origin:
            self._session_id = txn.session_id
            self._session = f"{hex_text(txn.session_id):>18}"
            self._origin = origin
            self._from = origin_text(origin) if txn.session_id and self._has_origins else ""
        name = txn_listing.TXN_TYPE_NAMES[txn.kind]
        if logged is not None:
            name = logged["type"]
            details = _details(logged)
        elif type(txn) is SetDataTxn:  # Fast paths for the two most common txns.
            details = f"{path_text(txn.path)}  {preview(txn.data)}  version {txn.version}"
        elif type(txn) is CreateTxn and txn.acl is None and not txn.owner:
            details = f"{path_text(txn.path)}  {preview(txn.data)}"
        else:
            details = _details(txn_listing.fields_of(txn))
        words = f"{self._column(name)} {details}" if details else self._column(name)
        return f"{zxid:#x}  {self._time}.{rest:03d}  {self._session}  {words}  {self._from}".rstrip()


def _time_text(second: int) -> str:
    try:
        return datetime.fromtimestamp(second).isoformat(" ")
    except ValueError, OverflowError, OSError:
        return f"{second} s"


def _details(fields: dict[str, Any]) -> str:
    """Format a txn's fields on one line."""
    words = []
    if "path" in fields:
        words.append(path_text(fields["path"]))
    if "data" in fields:
        words.append(preview(fields["data"]))
    if "version" in fields:
        words.append(f"version {fields['version']}")
    if fields.get("acl") is not None:
        entries = [f"{entry.scheme}:{entry.id}:{entry.perms}" for entry in shown_acl(fields["acl"])]
        words.append("acl " + escape_line(",".join(entries)))
    if owner := fields.get("owner"):
        words.append(f"owner {hex_text(owner)}")
        if (ttl_ms := ttl_ms_of(owner)) is not None:
            words.append(f"ttl {ttl_ms} ms")
    if "changes" in fields:
        words.append(_parts_text(fields["changes"]))
    if "timeout_ms" in fields:
        words.append(f"timeout {fields['timeout_ms']} ms")
    if "paths" in fields:
        words.append(first_few(fields["paths"], 5, path_text, separator=" "))
    if "ending" in fields:
        words.append(f"({fields['ending']})")
    if "code" in fields:
        known = RequestError.by_code.get(fields["code"])
        words.append(f"{fields['code']}" + ("" if known is None else f" {known.name}"))
    if "failed" in fields:
        words.append(f"(failed: {_parts_text(fields['failed'])})")
    return "  ".join(filter(None, words))


def _parts_text(parts: list[dict[str, Any]]) -> str:
    return "; ".join(f"{part['type']} {_details(part)}" for part in parts)


def _value(zxid: int, txn: Txn, logged: dict[str, Any] | None) -> dict[str, Any]:
    return {
        "zxid": zxids.text(zxid),
        "time_ms": txn.time_ms,
        "session": hex_text(txn.session_id),
        "cxid": txn.cxid,
        "type": txn_listing.TXN_TYPE_NAMES[txn.kind],
        **_plain(logged or txn_listing.fields_of(txn)),
    }


def _plain(fields: dict[str, Any]) -> dict[str, Any]:
    """Convert a txn's fields to JSON values."""
    plain: dict[str, Any] = {}
    for name, value in fields.items():
        if name == "data":
            plain |= data_value(value)
        elif name == "path":
            plain[name] = path_text(value)
        elif name == "paths":
            plain[name] = list(map(path_text, value))
        elif name == "owner":
            plain[name] = hex_text(value)
        elif name in ("changes", "failed"):
            plain[name] = list(map(_plain, value))
        elif name == "acl" and value is not None:
            plain[name] = [entry._asdict() for entry in shown_acl(value)]
        else:
            plain[name] = value
    return plain
