"""`inspect history` and `inspect blame`: show how one znode changed, and who changed it.

A version of the kind FOUND is not a change. It is the state in which the znode was when the history began. A version's
`owner` is the session of an ephemeral znode, or 0.
"""

from collections.abc import Iterator, Mapping
from functools import partial
from itertools import islice
from typing import Any, NamedTuple

from zkstore.cli.common import put_back
from zkstore.cli.common.acl_format import acl_text, acl_value
from zkstore.cli.common.data_difference import SHOWN_LINES_MAX, data_difference
from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.screen import Screen, data_value, origin_text, origin_value, path_text, preview, time_text
from zkstore.cli.inspect.arguments import path_of
from zkstore.cli.inspect.context import Context
from zkstore.cli.inspect.deleted import restore_command, server_of
from zkstore.cli.inspect.summary import forgotten_text
from zkstore.common.durations import duration_text
from zkstore.consensus.membership import parse
from zkstore.deploy.formats import listing
from zkstore.errors import ConfigError, StorageError
from zkstore.history import deletions
from zkstore.model import zxid as zxids
from zkstore.model.forgetting import ForgetTarget
from zkstore.model.integers import hex_text, parse_long
from zkstore.model.origins import Origin
from zkstore.model.paths import CONFIG
from zkstore.model.record import data_of
from zkstore.model.txns import ReconfigTxn
from zkstore.offline.inspection import znode_versions
from zkstore.offline.inspection.origins import OriginNotes
from zkstore.offline.inspection.source import NO_LOG, Source
from zkstore.offline.inspection.znode_versions import ChangeKind, SessionLifetime, ZnodeVersion, blame


class _Position(NamedTuple):
    """A place in a znode's history. `number` counts the changes within one txn, from 0."""

    zxid: int
    number: int


def add_arguments(parser: Parser, name: str) -> None:
    parser.add_argument("znode", metavar="ZNODE", help="the znode's path; it may have been deleted")
    if name == "history":
        parser.add_flag("--children", text="also show children that were created or deleted")


def run(context: Context) -> int:
    """Print all versions of the znode (`history`), or the last change to its data, its ACL and so on (`blame`)."""
    source, options = context.source, context.options
    path = path_of(options.znode)
    up_to_zxid = source.resolve_or_newest(options.at)
    begin = znode_versions.history_start(source, up_to_zxid)
    # `reach` has the ranges of zxids at which the tree can be seen. Look for one that ends before this history begins.
    if ends := [last_zxid for first_zxid, last_zxid in source.info.reach if first_zxid < last_zxid < begin]:
        source.report.warn(f"this history begins after a gap; --at {zxids.text(ends[-1])} shows the one before")
    if source.info.first_time_ms is None:
        source.report.warn(NO_LOG)
    if context.command == "blame":
        return _blame(source, path, up_to_zxid, context.screen)
    return _history(context, path, up_to_zxid)


def _history(context: Context, path: bytes, up_to_zxid: int) -> int:
    source, options, screen = context.source, context.options, context.screen
    after = _cursor(options.after)
    limit = screen.limit(options.limit)
    count = 0
    position = last = _Position(zxid=-1, number=0)
    origins = source.origins(up_to_zxid=znode_versions.history_start(source, up_to_zxid))
    deleted_zxid = 0
    for version in znode_versions.versions(source, path, up_to_zxid, has_children=options.children, origins=origins):
        if version.what is ChangeKind.DELETED and not version.owner:
            deleted_zxid = version.zxid
        position = _Position(version.zxid, position.number + 1 if version.zxid == position.zxid else 0)
        if after is not None and position <= after:
            continue
        if count == limit:
            context.print_next_page_hint(f"{zxids.text(last.zxid)}.{last.number}")
            return 0
        count += 1
        last = position
        origin = origins.at(version.session_id, version.zxid)
        if screen.is_json:
            screen.value({**_value(version), "origin": origin_value(origin)})
        else:
            _print(version, origin, screen)
    if position.zxid < 0:  # The loop saw no version.
        raise _never_existed_error(source, path, up_to_zxid)

    if deleted_zxid:
        # A recursive delete removes the descendants first, so the tree just before this delete may lack them already.
        missing = deletions.missing_at(source, path, deleted_zxid - 1)
        command = partial(restore_command, source, options, server_of(source))
        source.report.warn(*put_back.warnings_of(missing, deleted_zxid - 1, "bring back", command))
    if not screen.is_json:
        for note in source.info.forgotten:
            if ForgetTarget(note.path.encode(), note.with_subtree).covers(path):
                screen.line(screen.colour(f"forgotten: {forgotten_text(note)}", "dim"))
    return 0


def _blame(source: Source, path: bytes, up_to_zxid: int, screen: Screen) -> int:
    by_aspect = blame(znode_versions.versions(source, path, up_to_zxid, has_children=True))
    if not by_aspect:
        raise _never_existed_error(source, path, up_to_zxid)
    session_ids = {version.session_id for version in by_aspect.values()}
    origins = OriginNotes(session_ids)
    lives = znode_versions.session_lifetimes(source, session_ids, origins)
    if screen.is_json:
        for aspect, version in by_aspect.items():
            life = lives.get(version.session_id)
            value = {"aspect": aspect, **_value(version), "life": None if life is None else life_value(life)}
            screen.value({**value, "origin": origin_value(origins.at(version.session_id, version.zxid))})
        return 0

    rows = [("WHAT", "ZXID", "TIME", "WHO")]
    for aspect, version in sorted(by_aspect.items(), key=lambda item: item[1].zxid):
        word = f"{aspect} (a trial's rewrite)" if version.is_trials_rewrite else aspect
        if version.child:
            verb = "created" if version.what is ChangeKind.CHILD_CREATED else "deleted"
            word = f"children ({verb} {path_text(version.child)})"
        who = _author_text(version, origins.at(version.session_id, version.zxid))
        rows.append((word, zxids.text(version.zxid), _time(version.time_ms), who))
    screen.table(rows)
    servers = _servers(source, up_to_zxid)
    for life in lives.values():
        screen.line(screen.colour(_life_text(life, servers), "dim"))
    return 0


def _cursor(text: str | None) -> _Position | None:
    if text is None:
        return None
    zxid, _, number = text.partition(".")
    try:
        return _Position(parse_long(zxid), int(number or "0"))
    except ValueError as error:
        raise StorageError(
            f"{text!r} is not a cursor; use the one from the last line of the previous output"
        ) from error


def _never_existed_error(source: Source, path: bytes, up_to_zxid: int) -> StorageError:
    """Return the error for a znode that never existed. It names the nearest ancestor that exists."""
    view = source.traced_view(up_to_zxid)
    parent = path
    while parent != b"/" and view.get(parent) is None:
        parent = parent.rsplit(b"/", 1)[0] or b"/"
    begin = zxids.text(znode_versions.history_start(source, up_to_zxid))
    names = [path_text(name) for name, _ in islice(view.children(parent), 5)]
    if len(names) == 5:
        names.append("...")
    below = f", which has {', '.join(names)}" if names else ""
    return StorageError(
        f"{path_text(path)} was never there from {begin} to {zxids.text(up_to_zxid)}, as far as history reaches here;"
        f" there is {path_text(parent)}{below}{source.archive_hint}"
    )


def _print(version: ZnodeVersion, origin: Origin | None, screen: Screen) -> None:
    style = {ChangeKind.CREATED: "green", ChangeKind.DELETED: "red"}.get(version.what, "cyan")
    what = screen.colour(f"{version.what.value:<13}", style)
    words = [zxids.text(version.zxid), _time(version.time_ms), what, _author_text(version, origin)]
    if version.child:
        words.append(path_text(version.child))
    elif version.what not in (ChangeKind.DELETED, ChangeKind.ACL):
        words.append(f"version {version.version}")
    if version.owner and version.what in (ChangeKind.CREATED, ChangeKind.FOUND):
        words.append(f"ephemeral of {hex_text(version.owner)}")
    if version.what in (ChangeKind.FOUND, ChangeKind.DELETED):
        words.append(f"czxid {zxids.text(version.czxid)}")
    if version.ends_session:
        words.append(f"because its session ended ({version.ending})")
    if version.parts:
        words.append(f"part {version.part} of {version.parts} of a multi")
    screen.line("  ".join(words))
    screen.difference(detail_lines(version))


def detail_lines(version: ZnodeVersion) -> Iterator[str]:
    """Yield lines that show a version's data or ACL, or its difference from the previous version."""
    if version.what in (ChangeKind.CREATED, ChangeKind.FOUND):
        if version.data:
            yield f"+ {preview(version.data)}"
    elif version.is_trials_rewrite:
        yield "  a push began a trial, which rewrites the listing and changes no file"
    elif version.what is ChangeKind.DATA and listing.is_listing(version.data):
        yield from _listing_difference(version.was, version.data)
    elif version.what is ChangeKind.DATA:
        yield from data_difference(version.was, version.data)
    elif version.what is ChangeKind.ACL:
        yield f"- {acl_text(version.acl_was)}"
        yield f"+ {acl_text(version.acl)}"
    elif version.what is ChangeKind.DELETED and version.was:
        yield f"- {preview(version.was)}"


def _listing_difference(was: bytes | None, now: bytes | None) -> Iterator[str]:
    """Show how a pushed folder's names have changed. The rest of a listing is push's own business."""
    try:
        old, new = listing.decode("", was) if was else frozenset[str](), listing.decode("", now)
    except listing.ListingVersionError:
        old = new = None
    if old is None or new is None:
        yield from data_difference(was, now)
        return
    yield "  a pushed folder's listing; each file has a history of its own"
    lines = [f"{'+' if name in new else '-'} {preview(name.encode())}" for name in sorted(old ^ new)]
    yield from lines[:SHOWN_LINES_MAX]
    if more := len(lines[SHOWN_LINES_MAX:]):
        yield f"  and {more:,} more"


def _time(time_ms: int | None) -> str:
    return "-" if time_ms is None else time_text(time_ms)


def _author_text(version: ZnodeVersion, origin: Origin | None) -> str:
    if version.what is ChangeKind.FOUND:
        return "before history begins"
    if not version.session_id:
        return "the server itself"
    return f"session {hex_text(version.session_id)} {origin_text(origin)}"


def _servers(source: Source, zxid: int) -> dict[int, int]:
    """Map each member's low id byte to its full id. A session id contains only that byte of its server's id."""
    begin = znode_versions.history_start(source, zxid)
    record = source.view(begin).get(CONFIG)  # The tree at `zxid` would take a replay of the log.
    config = record and data_of(record)
    for _, txn in source.txns(begin, zxid, containing=b"server."):
        if isinstance(txn, ReconfigTxn):
            config = txn.data
    try:
        members = parse(config or b"").members
    except ConfigError:  # A standalone server has no members.
        return {}
    return {member.server_id & 0xFF: member.server_id for member in members}


def _life_text(life: SessionLifetime, servers: Mapping[int, int]) -> str:
    server_byte = life.session_id >> 56 & 0xFF  # A session id's top byte is the low byte of its server's id.
    server = servers.get(server_byte, server_byte)  # 0 for a standalone server
    of_server = f" of server {server}" if server else ""
    words = [f"session {hex_text(life.session_id)}{of_server}:"]
    words.append(
        f"opened at {zxids.text(life.opened_zxid)}, {_time(life.opened_ms)};"
        if life.opened_zxid
        else "opened before the log begins;"
    )
    if life.closed_zxid:
        words.append(f"ended at {zxids.text(life.closed_zxid)}, {_time(life.closed_ms)} ({life.ending});")
        if life.opened_ms is not None and life.closed_ms is not None:
            words.append(f"it lived for {duration_text(life.closed_ms - life.opened_ms)};")
    else:
        words.append("it is still open;" if life.is_alive else "its end is not in the log;")
    words.append("timeout not known" if life.timeout_ms is None else f"timeout {life.timeout_ms / 1000:g} s")
    return " ".join(words)


def life_value(life: SessionLifetime) -> dict[str, Any]:
    """Convert a session's lifetime to a JSON value."""
    return {
        **life._asdict(),
        "session_id": hex_text(life.session_id),
        "opened_zxid": zxids.text(life.opened_zxid) if life.opened_zxid else None,
        "closed_zxid": zxids.text(life.closed_zxid) if life.closed_zxid else None,
    }


def _value(version: ZnodeVersion) -> dict[str, Any]:
    value: dict[str, Any] = {
        "zxid": zxids.text(version.zxid),
        "time_ms": version.time_ms,
        "session": hex_text(version.session_id),
        "what": version.what.value,
        "czxid": zxids.text(version.czxid),
        "version": version.version,
        "ephemeral_owner": hex_text(version.owner) if version.owner else None,
        "part": version.part or None,
        "parts": version.parts or None,
        "ends_session": version.ends_session,
        "ending": version.ending,
    }
    if version.child:
        return {**value, "child": path_text(version.child)}
    was = {name.replace("data", "was"): data for name, data in data_value(version.was).items()}
    return {
        **value, **data_value(version.data), **was, "acl": acl_value(version.acl), "acl_was": acl_value(version.acl_was)
    }  # fmt: skip
