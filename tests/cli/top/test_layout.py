"""How `zkstore top` merges the servers' reports, lays them out, and reacts to keys."""

import argparse
import time

import pytest

from zkstore.cli.top import layout
from zkstore.cli.top.layout import GROUPS, VIEWS, Choices
from zkstore.cli.top.live import KEYS, press
from zkstore.cli.top.program import parse_minute
from zkstore.server.load.load_merging import USAGE, Row, merged

NOW_MS = 1_700_000_040_000
EARLIER_MS = NOW_MS - 600_000


def usage(work_ms: float, **others: float) -> Row:
    return {**dict.fromkeys(USAGE, 0), "work_ms": work_ms, "requests": 1000 * work_ms, **others}


def client(port: int, work_ms: float, path: str = "/a", **others: object) -> Row:
    who = {"kind": "session", "session": hex(port), "host": "10.0.0.7", "address": f"10.0.0.7:{port}", "identity": ""}
    return {**who, "operation": "getData", "path": path, **usage(work_ms), **others}


def report(*clients: Row, earlier: Row | None = None) -> Row:
    figures = {"writes": 0, "write_latency_ms": 0, "connections": len(clients), "cpu": 0.5, "slow_requests": 0}
    total = {**usage(sum(each["work_ms"] for each in clients)), **figures, "outstanding": 0}
    waits = {"duration_ms": 300, "cause": "disk", "turn_ms": 0, "disk_ms": 300, "quorum_ms": 0, "socket_ms": 0}
    return {
        "server_id": 1,
        "mode": "leader",
        "time_ms": NOW_MS,
        "duration_ms": 10_000,
        "shows_paths": True,
        "slow_ms": 100,
        "total": total,
        "clients": list(clients),
        "paths": [{**each, "pattern": "/*", "client": each["address"]} for each in clients[:1]],
        "slow": [{**clients[0], **waits, "time_ms": NOW_MS}],
        "minutes": [
            {"time_ms": EARLIER_MS, **total, "busiest": earlier},
            {"time_ms": NOW_MS, **total, "busiest": clients[0]},
        ],
        "warnings": [{"message": f"the value of {clients[0]['path']} is large"}],
    }


def screen(load: Row, choices: Choices, width: int = 80, height: int = 23) -> list[str]:
    return [line.text for line in layout.lines(load, choices, width, height, 0)]


def first_row(lines: list[str], heading: str) -> list[str]:
    return lines[1 + next(at for at, line in enumerate(lines) if line.startswith(heading))].split()


def test_the_help_fits_80_columns() -> None:
    assert max(map(len, KEYS.splitlines())) <= 80


@pytest.mark.parametrize(
    ("requests", "work_ms", "count", "stands_out"),
    [(400, 20, 1, False), (2000, 20, 1, True), (5, 300, 3, True), (2000, 20, 4, False)],
)
def test_only_a_busy_client_among_lighter_ones_gets_advice_and_a_notice(
    requests: int, work_ms: int, count: int, stands_out: bool
) -> None:
    load = merged({"a": report(*(client(port, work_ms, requests=requests) for port in range(count)))}, None)
    assert (load["standout"] is not None) == stands_out
    assert ("zkstore limit" in screen(load, Choices())[-1]) == stands_out


def test_one_client_is_in_the_singular() -> None:
    load = merged({"a": report(client(1, 5)), "b": report(client(2, 5), client(3, 5))}, None)
    one, two = screen(load, Choices())[1:3]
    assert " 1 client " in one
    assert " 2 clients " in two


def test_the_first_client_is_the_busiest_of_all_servers_and_a_server_that_is_down_is_a_line() -> None:
    light = [client(port, 1, kind="session") for port in range(100)]
    others = client(0, 500, kind="others")
    reports = {
        "a:1": report(*light, others),
        "b:2": report(client(4000, 400, "/hot")),
        "c:3": {"trouble": "not running"},
    }
    lines = screen(merged(reports, None), Choices())
    assert first_row(lines, "CLIENT") == ["10.0.0.7:4000", "40%", "400k", "0", "0", "0", "/hot"]
    assert "c:3  not running" in lines


def test_an_addresses_short_sessions_are_one_row_unless_the_servers_are_shown() -> None:
    short = client(0, 1, kind="short", session=None, address="10.0.0.7")
    load = merged({name: report(short) for name in ("a:1", "b:2")}, None)
    for width, rows in ((80, 1), (120, 2)):
        assert sum(line.startswith("10.0.0.7 (short)") for line in screen(load, Choices(), width)) == rows


def test_a_pattern_is_added_up_across_servers_and_names_a_znode_only_if_they_agree() -> None:
    def path(*paths: str) -> tuple[str, float]:
        (row,) = merged({str(at): report(client(1, 2, each)) for at, each in enumerate(paths)}, None)["paths"]
        return row["path"], row["work_ms"]

    assert (path("/1", "/1"), path("/1", "/2")) == (("/1", 4), ("/*", 4))


def test_a_past_flood_is_named_on_the_first_screen_and_one_key_leads_to_it() -> None:
    load, choices = merged({"a:1": report(client(1, 1), earlier=client(4000, 9, "/hot"))}, None), Choices()
    assert any(line.endswith("10.0.0.7:4000, 9.0k req/s, getData /hot") for line in screen(load, choices))
    moments = []
    for key in "p,..,n":
        press(key, choices, load)
        moments.append(choices.minute_ms)
    assert moments == [EARLIER_MS, EARLIER_MS, NOW_MS, None, NOW_MS, None]


def test_keys_sort_and_group_the_clients() -> None:
    load, choices = merged({"a:1": report(client(1, 3), client(2, 1, watches=7))}, None), Choices()
    press("w", choices, load)
    assert first_row(screen(load, choices), "CLIENT")[0] == "10.0.0.7:2"
    press("g", choices, load)
    assert first_row(screen(load, choices), "ADDRESS")[:2] == ["10.0.0.7", "100%"]


@pytest.mark.parametrize("view", VIEWS)
@pytest.mark.parametrize(("width", "height"), [(80, 23), (140, 40), (10, 3)])
def test_no_name_leaves_its_line_or_controls_the_terminal(view: str, width: int, height: int) -> None:
    text = "/\x1b[2J\n\x9b\u202e" + "表" * 200
    load = merged(
        {"a:1": report(*(client(port, 1, text, identity=text) for port in range(50))), "b:2": {"trouble": text}}, None
    )
    for group in GROUPS:
        lines = screen(load, Choices(view, group=group), width, height)
        assert len(lines) <= height
        assert all(line.isprintable() and len(line) + line.count("表") <= width for line in lines)


def test_a_minute_is_given_by_the_clock_or_by_its_age(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time, "time", lambda: NOW_MS / 1000 + 30)
    assert parse_minute("10m") == parse_minute(time.strftime("%H:%M", time.localtime(EARLIER_MS / 1000))) == EARLIER_MS
    for word in ("61m", "25:00", "soon"):
        with pytest.raises(argparse.ArgumentTypeError):
            parse_minute(word)
