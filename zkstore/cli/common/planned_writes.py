"""Output and options that `cli.undo` and `cli.restore` share for their planned writes."""

from __future__ import annotations

import argparse
from typing import Any

from zkstore.cli.common import terminal
from zkstore.cli.common.acl_format import acl_text, acl_value
from zkstore.cli.common.screen import data_value, path_text, preview
from zkstore.client.restoring.executor import ADVANCE_MAX
from zkstore.client.restoring.planner import StepVerb, SubtreeWrite


def step_text(step: SubtreeWrite) -> str:
    version = step.version
    words = [step.verb.value, path_text(step.path.encode())]
    known = [] if version is None else [f"{'aversion' if step.verb is StepVerb.SET_ACL else 'version'} {version}"]
    if step.verb is StepVerb.SET_ACL:
        words.append(acl_text(step.acl))
    elif step.verb in (StepVerb.CREATE, StepVerb.SET):
        words.append(preview(step.data))
    if step.verb in (StepVerb.SET, StepVerb.DELETE):
        known.insert(0, f"is {preview(step.was)}")
    if step.counter:
        known.append(f"sequential names continue at {step.counter}")
    return " ".join(words) + (f"  ({', '.join(known)})" if known else "")


def note_ephemerals(count: int) -> None:
    if count:
        print(f"note: left out {terminal.counted(count, 'ephemeral')}, because ephemerals belong to their sessions")


def step_value(step: SubtreeWrite) -> dict[str, Any]:
    """Convert a planned write to a JSON value."""
    value: dict[str, Any] = {"do": step.verb.value, "path": path_text(step.path.encode()), "version": step.version}
    if step.verb in (StepVerb.CREATE, StepVerb.SET):
        value |= data_value(step.data)
    if step.verb in (StepVerb.SET, StepVerb.DELETE):
        value |= {name.replace("data", "was"): data for name, data in data_value(step.was).items()}
    if step.verb in (StepVerb.CREATE, StepVerb.SET_ACL):
        value["acl"] = acl_value(step.acl)
    if step.counter:
        value["counter"] = step.counter
    return value


def add_advance_max(parser: argparse.ArgumentParser) -> None:
    """Add --advance-max, which bounds the work spent on restoring one counter of sequential names."""
    parser.add_argument(
        "--advance-max",
        type=int,
        default=ADVANCE_MAX,
        metavar="N",
        help=f"advance a counter of sequential names by at most N (default {ADVANCE_MAX:,}); each number costs the"
        " server a create and a delete. A counter that is further behind stays, and you get a warning",
    )
