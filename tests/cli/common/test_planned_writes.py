"""The output of the commands that write many znodes."""

import sys

import pytest

from tests.restoring.records import znode
from zkstore.cli.common import finishing, planned_writes
from zkstore.model.acl import ALL, Acl
from zkstore.restoring import planner, preview
from zkstore.restoring.planner import Omission, RecordChange


@pytest.mark.parametrize(("is_terminal", "counts"), [(True, [9, 6, 5]), (False, [200, 201, 200])])
@pytest.mark.parametrize("stream", ["stdout", "stderr"])
def test_long_lists_are_capped_only_on_a_terminal_and_the_warnings_come_last(
    capsys, monkeypatch, stream, is_terminal, counts
):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    monkeypatch.setattr(getattr(sys, stream), "isatty", lambda: is_terminal)
    plan = planner.plan(
        RecordChange(b"/t%d" % number, None, znode((Acl(ALL, "sasl", f"tenant{number}"),), version=int(number == 77)))
        for number in range(200)
    )
    planned_writes.print_steps(plan.steps)
    steps = capsys.readouterr().out.splitlines()
    effects = planned_writes.preview_lines(preview.of(plan))
    omissions = planned_writes.omission_lines([Omission(step.path, "why") for step in plan.steps])
    assert list(map(len, (steps, effects, omissions))) == counts
    assert steps[-1].startswith("and 192 more writes") == is_terminal
    assert "begin again at version 0" in effects[-1] and effects[-1].endswith(": /t77")


@pytest.mark.parametrize(
    ("was", "data", "lines"),
    [
        (b"1", b"2", ["set /a 2  (is 1)"]),
        (b"#\n" * 99 + b"n=1\n", b"#\n" * 99 + b"n=2\n", ["set /a", "@@ -99,2 +99,2 @@", "#", "-n=1", "+n=2"]),
        (b"x" * 99 + b"1", b"x" * 99 + b"2", ["set /a", "- from byte 89: xxxxxxxxxx1", "+ from byte 89: xxxxxxxxxx2"]),
    ],
)
def test_a_preview_shows_where_the_values_differ(capsys, was, data, lines):
    planned_writes.print_steps([planner.SubtreeWrite(planner.StepVerb.SET, "/a", data=data, was=was)])
    assert [line.strip() for line in capsys.readouterr().out.splitlines()] == lines


def test_a_printed_command_has_neither_a_password_nor_a_replaced_option():
    given = ["data", "--at=1h ago", "--auth", "digest:me:secret", "--json", "--to", "zk1", "--at", "now"]
    assert finishing.repeatable(given, without=["--at"]) == ["data", "--auth", "...", "--to", "zk1"]


def test_a_source_that_looks_like_an_option_stays_a_path_in_a_printed_command():
    assert finishing.repeatable(["--to", "zk1", "--", "--at"], without=["--at"]) == ["--to", "zk1", "./--at"]
