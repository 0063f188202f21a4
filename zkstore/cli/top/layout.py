"""Lays out an ensemble's load as lines of text that fit the terminal. All text from servers is escaped here.

`load` is the servers' merged report from `server.load.load_merging`. A string such as "<<>" aligns a table's columns,
with < for left and > for right.
"""

import time
import unicodedata
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from zkstore.model.escaping import escape_line
from zkstore.server.load.load_merging import Row, grouped

SORTS: Final = {"time": "work_ms", "requests": "requests", "bytes": "bytes", "events": "events", "watches": "watches"}
GROUPS: Final = ("session", "address", "identity")
VIEWS: Final = ("overview", "clients", "paths", "slow", "hour")

_HEADINGS: Final = {"time": "TIME", "requests": "REQ/s", "bytes": "B/s", "events": "EVT/s", "watches": "WATCH"}
_WARNINGS_MAX: Final = 3
_WIDE: Final = 120  # From this width on, there is room for a client's session, identity and server.
_TEXT_MIN: Final = 12  # No column is cut to fewer characters.


class Line(NamedTuple):
    """A line of plain text, and the names of its colours."""

    text: str
    colours: tuple[str, ...] = ()


@dataclass(slots=True)
class Choices:
    """What the user wants to see.

    Attributes:
        minute_ms: the start of the minute to show, or None to show the last few seconds.
        first_row: the index of the first visible row of a scrolled table.
        server_words: the options that a suggested command needs to reach the same servers.
    """

    view: str = "overview"
    sort: str = "time"
    group: str = "session"
    minute_ms: int | None = None
    first_row: int = 0
    server_words: str = ""


def lines(load: Row, choices: Choices, width: int, height: int | None, rows_max: int) -> list[Line]:
    """Return the lines of one screen. Without `height`, each table has up to `rows_max` rows."""
    head = [Line(_title(load), ("bold",)), *_servers(load, width), *_notes(load, width), Line("")]
    advice = _advice(load, choices, width) if choices.view in ("overview", "clients") else []
    if height is not None:
        room = height - len(head) - len(advice)
        # The overview has two tables, with two headings and a blank line. The other views have one heading.
        rows_max = max(1, (room - 3) // 2 if choices.view == "overview" else room - 1)
    if choices.view == "overview":
        body = [*_clients(load, choices, width, rows_max), Line(""), *_paths(load, choices, width, rows_max)]
    else:
        table = {"clients": _clients, "paths": _paths, "slow": _slow, "hour": _hour}[choices.view]
        body = table(load, choices, width, rows_max)
    if load["time_ms"] is None:  # No server has answered.
        body = []
    return [Line(fit(line.text, width, keeps_end=False), line.colours) for line in (*head, *body, *advice)][:height]


def peak(load: Row) -> Row | None:
    """Return the minute in which a single client caused the most load."""
    minutes = [minute for minute in load["minutes"] if minute["busiest"]]
    return max(minutes, key=lambda minute: minute["busiest"]["work_ms"], default=None)


# --- above the tables -----------------------------------------------------------------------------


def _title(load: Row) -> str:
    duration_s = max((server.get("duration_ms", 0) for server in load["servers"]), default=0) / 1000
    if load["time_ms"] is None:
        return "No server has told its load"
    if load["minute_ms"] is not None:
        when = f"The minute from {_clock(load['minute_ms'])}"
    else:
        when = f"{_clock(load['time_ms'], '%H:%M:%S')}, the last {duration_s:.0f} s"
    if not duration_s:
        return f"{when}: nothing is recorded"
    slow = sum(server.get("slow_requests", 0) for server in load["servers"])
    return f"{when}: {load['total']['requests']:,.0f} requests/s, {slow:,} slow"


def _servers(load: Row, width: int) -> list[Line]:
    rows = [
        (
            each["name"],
            each["mode"],
            f"{each['cpu']:.0%} CPU",
            "1 client" if each["connections"] == 1 else f"{_number(each['connections'])} clients",
            f"{_number(each['requests'])} req/s",
            f"write {_milliseconds(each['write_latency_ms'])}",
        )
        for each in load["servers"]
        if not each["trouble"]
    ]
    troubles = [Line(f"{each['name']}  {each['trouble']}", ("red",)) for each in load["servers"] if each["trouble"]]
    return [*map(Line, _table(rows, "<<>>><", width, flexible=(0,))), *troubles]


def _notes(load: Row, width: int) -> list[Line]:
    warnings = [f"Warning: {each['message']}" for each in load["warnings"]]
    if len(warnings) > _WARNINGS_MAX:
        warnings[_WARNINGS_MAX - 1 :] = [f"{len(warnings) - _WARNINGS_MAX + 1} more warnings: see zkstore status"]
    if any(each.get("shows_paths") is False for each in load["servers"]):
        warnings.append("Some paths are hidden by ACLs: log in as super with --auth-file")
    notes = [Line(text, ("yellow",)) for text in warnings]
    if (minute := peak(load)) is not None and minute["time_ms"] != load["minute_ms"]:
        client = minute["busiest"]
        text = f"Peak at {_clock(minute['time_ms'])}: {_client_name(client)}, {_number(client['requests'])} req/s"
        notes.append(Line(f"{text}, {_target(client, width - len(text) - 2)}".rstrip(", "), ("cyan",)))
    return notes


def _advice(load: Row, choices: Choices, width: int) -> list[Line]:
    """Suggest the command that slows down the busiest session, if that session causes much load."""
    client = load["standout"]
    if client is None or client["kind"] != "session" or _is_delayed(client):
        return []
    parts = ["To slow the busiest:", f"zkstore limit {client['session']} 100 {choices.server_words}".rstrip()]
    one_line = " ".join(parts)
    if len(one_line) <= width:
        return [Line(one_line, ("cyan",))]
    return [Line(text, ("cyan",)) for text in parts]


# --- the tables -----------------------------------------------------------------------------------


def _clients(load: Row, choices: Choices, width: int, count: int) -> list[Line]:
    rows = load["clients"]
    is_by_session = choices.group == "session"
    if not is_by_session:
        field = "host" if choices.group == "address" else "identity"
        rows = grouped(rows, lambda row: row[field] if row["host"] else None)
    elif width < _WIDE:
        # Several servers may each report a total for the same client address. A narrow table has no SERVER column, so
        # those rows would look like duplicates. Merge them.
        rows = grouped(rows, lambda row: (row["kind"], row["session"], row["address"], row["identity"]))

    rows = _sorted(rows, choices)
    if is_by_session:  # Rows that sum up many light sessions go last, so that they do not hide the busiest session.
        rows.sort(key=lambda row: row["kind"] == "others")
    rows = _scrolled(rows, choices, count)
    names = [_marked_name(row, choices.group) for row in rows]

    if is_by_session and choices.view == "clients" and width < _WIDE:
        cells = [
            (name, row["session"] or "", *_usage(row, load), row["identity"])
            for name, row in zip(names, rows, strict=True)
        ]
        return _titled(("CLIENT", "SESSION", *_headings(choices), "USER"), cells, "<<>>>>><", width, flexible=(0, 7))
    more = ("session", "identity", "server") if is_by_session and width >= _WIDE else ()
    table = [
        (name, *(row[field] or "" for field in more), *_usage(row, load), _target(row, has_operation=width >= _WIDE))
        for name, row in zip(names, rows, strict=True)
    ]
    first = "CLIENT" if is_by_session else choices.group.upper()
    headings = (first, *map(str.upper, more), *_headings(choices), "MOSTLY")
    flexible = [headings.index(name) for name in (first, "IDENTITY", "MOSTLY") if name in headings]
    return _titled(headings, table, "<" * (1 + len(more)) + ">>>>><", width, flexible)


def _paths(load: Row, choices: Choices, width: int, count: int) -> list[Line]:
    has_client = width >= _WIDE
    headings = ["PATH", *_headings(choices), "MOSTLY"]
    if has_client:
        headings.append("BUSIEST CLIENT")

    table = []
    for row in _scrolled(_sorted(load["paths"], choices), choices, count):
        cells = [row["path"] or "(other paths)", *_usage(row, load), row["operation"] or ""]
        if has_client:
            cells.append(row["client"] or "")
        table.append(cells)
    return _titled(headings, table, "<>>>>><<", width, flexible=(0,))


def _slow(load: Row, choices: Choices, width: int, count: int) -> list[Line]:
    if not load["slow"]:
        threshold_ms = max((server.get("slow_ms", 0) for server in load["servers"]), default=0)
        off = "The slow log is off (zkstore.slowRequestMs)."
        return [Line(f"No request took {threshold_ms} ms or longer." if threshold_ms else off)]

    is_wide = width >= _WIDE
    causes = ("turn", "disk", "quorum", "socket")
    table = []
    for row in _scrolled(load["slow"], choices, count):
        cells = [_clock(row["time_ms"], "%H:%M:%S"), _milliseconds(row["duration_ms"]), row["cause"]]
        if is_wide:
            cells += [str(row[f"{cause}_ms"] or "-") for cause in causes]
            cells.append(row["server"])
        table.append([*cells, row["address"], _number(row["bytes"]), _target(row)])

    wide_headings = [*map(str.upper, causes), "SERVER"] if is_wide else []
    wide_sides = ">>>><" if is_wide else ""
    headings = ("WHEN", "TOOK", "CAUSE", *wide_headings, "CLIENT", "BYTES", "REQUEST")
    return _titled(headings, table, f"<><{wide_sides}<><", width, flexible=(len(headings) - 1,))


def _hour(load: Row, choices: Choices, width: int, count: int) -> list[Line]:
    table = []
    for minute in _scrolled(load["minutes"][::-1], choices, count):
        client = minute["busiest"]
        busiest = (_client_name(client), _share(client, minute), _target(client)) if client else ("", "", "")
        table.append(
            (_clock(minute["time_ms"]), _number(minute["requests"]), _number(minute["slow_requests"]), *busiest)
        )
    return _titled(
        ("MINUTE", "REQ/s", "SLOW", "BUSIEST CLIENT", "TIME", "MOSTLY"), table, "<>><><", width, flexible=(3, 5)
    )


def _sorted(rows: Sequence[Row], choices: Choices) -> list[Row]:
    return sorted(rows, key=lambda row: row[SORTS[choices.sort]], reverse=True)


def _scrolled(rows: Sequence[Row], choices: Choices, count: int) -> Sequence[Row]:
    """Return the visible rows, and keep the user from scrolling past the end."""
    choices.first_row = 0 if choices.view == "overview" else max(0, min(choices.first_row, len(rows) - count))
    return rows[choices.first_row : choices.first_row + count]


def _headings(choices: Choices) -> list[str]:
    return [f"{heading}*" if name == choices.sort else heading for name, heading in _HEADINGS.items()]


def _usage(row: Row, load: Row) -> list[str]:
    return [_share(row, load["total"]), *(_number(row[name]) for name in SORTS.values() if name != "work_ms")]


def _share(row: Row, total: Row) -> str:
    """Format a row's share of the work, with a decimal unless it rounds to 10% or more."""
    # A path's work is an estimate, and may exceed the total.
    share = min(1.0, row["work_ms"] / total["work_ms"]) if total["work_ms"] else 0.0
    return f"{share:.0%}" if share >= 0.0995 else f"{share:.1%}"


def _is_delayed(row: Row) -> bool:
    return bool(row.get("is_delayed"))


def _client_name(row: Row, group: str = "session") -> str:
    if not row["host"]:
        return "(other clients)"
    if group != "session":
        return str(row["host"] if group == "address" else row["identity"] or "(no login)")
    return str(row["address"] if row["kind"] == "session" else f"{row['host']} ({row['kind']})")


def _marked_name(row: Row, group: str) -> str:
    name = _client_name(row, group)
    return f"{name} (limited)" if group == "session" and _is_delayed(row) else name


def _target(row: Row, width: int | None = None, *, has_operation: bool = True) -> str:
    """Return an operation and its path. If space is short, return only the path, which matters more."""
    operation = row["operation"] or ""
    path = row["path"] or ""
    text = f"{operation} {path}".strip()
    is_too_wide = width is not None and _width(text) > width
    if path and (not has_operation or is_too_wide):
        text = path
    return text if width is None else fit(text, width)


# --- text -----------------------------------------------------------------------------------------


def _titled(
    headings: Sequence[str], rows: Sequence[Sequence[str]], sides: str, width: int, flexible: Sequence[int]
) -> list[Line]:
    first, *others = _table([headings, *rows], sides, width, flexible)
    return [Line(first, ("bold",)), *map(Line, others)]


def _table(rows: Sequence[Sequence[str]], sides: str, width: int, flexible: Sequence[int]) -> list[str]:
    """Align rows. `sides` has < or > for each column. The widest of the `flexible` columns are cut until all fit."""
    rows = [[escape_line(cell) for cell in row] for row in rows]
    widths = [max(map(_width, column)) for column in zip(*rows, strict=True)]
    gaps = [""]  # The first column has no gap before it.
    gaps += [" " if side == ">" and width < _WIDE else "  " for side in sides[1 : len(widths)]]
    while widths and sum(widths) + sum(map(len, gaps)) > width:
        widest = max(flexible, key=widths.__getitem__)
        if widths[widest] <= _TEXT_MIN:
            break
        widths[widest] -= 1

    texts = []
    for row in rows:
        text = ""
        for whole, gap, side, room in zip(row, gaps, sides, widths, strict=False):
            cell = fit(whole, room)
            padding = " " * (room - _width(cell))
            text += gap + (cell + padding if side == "<" else padding + cell)
        texts.append(text.rstrip())
    return texts


def fit(text: str, width: int, *, keeps_end: bool = True) -> str:
    """Escape text, and cut it to a number of columns. `keeps_end` cuts the middle, as both ends of a path matter."""
    text = escape_line(text)
    if _width(text) <= width:
        return text
    tail = _start(text[::-1], (width - 1) // 2 if keeps_end else 0)[::-1]
    return f"{_start(text, width - 1 - _width(tail))}…{tail}"


def _start(text: str, width: int) -> str:
    """Return the beginning of the text that fits in `width` columns."""
    text = text[: max(0, width)]
    while text and _width(text) > width:
        text = text[:-1]
    return text


def _width(text: str) -> int:
    if text.isascii():
        return len(text)
    return sum(2 if unicodedata.east_asian_width(each) in ("W", "F") else 1 for each in text)


def _number(value: float) -> str:
    """Format a number in at most four characters, such as 7, 0.5, 1.2k or 340M.

    The limits 999.5 and 9.95 are where rounding would add a digit.
    """
    for unit in ("", "k", "M", "G"):
        if value < 999.5:
            return f"{value:.1f}{unit}" if 0 < value < 9.95 and (unit or value % 1) else f"{value:.0f}{unit}"
        value /= 1000
    return f"{value:.0f}T"


def _milliseconds(value: float) -> str:
    return f"{value / 1000:.1f} s" if value >= 1000 else f"{_number(value)} ms"


def _clock(time_ms: int, form: str = "%H:%M") -> str:
    return time.strftime(form, time.localtime(time_ms / 1000))
