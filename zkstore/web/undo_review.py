"""Undo in the web UI: the user reviews the writes, and then exactly those are applied. `history.undo` plans them."""

from __future__ import annotations

import hashlib
from bisect import bisect_left
from typing import Any, Final

from zkstore import limits
from zkstore.client.client import Client
from zkstore.client.restoring import executor, refreshing
from zkstore.client.restoring.planner import StepVerb, SubtreeWrite
from zkstore.history.undo import Undo
from zkstore.model import record
from zkstore.model import zxid as zxids
from zkstore.web import values

_SHOWN_MAX: Final = 200
_PREVIEW_BYTES: Final = 2000
_LEAD_BYTES: Final = 200  # the most unchanged context to show before a change
_ADVICE: Final = "Open the undo again to review it"


def mark(undo: Undo) -> str:
    """Return a fingerprint of the writes and the znodes' versions, which identifies the plan that the user reviewed."""
    versions = [(path, now and record.stat_of(now)[:7]) for path, now, _ in undo.plan.written]
    return hashlib.sha256(repr((versions, undo.plan.steps)).encode()).hexdigest()[:32]


def value(undo: Undo, bytes_max: int = limits.FRAME_BYTES_MAX) -> dict[str, Any]:
    """Return the plan as JSON, including its first steps."""
    steps = undo.plan.steps
    counts = {verb.value: sum(step.verb is verb for step in steps) for verb in StepVerb}
    return {
        "back_to": zxids.text(undo.back_to_zxid),
        "mark": mark(undo),
        "count": len(steps),
        "counts": {verb: count for verb, count in counts.items() if count or verb != StepVerb.ADVANCE.value},
        "steps": [_step_value(step) for step in steps[:_SHOWN_MAX]],
        "is_at_once": executor.is_atomic(undo.plan, bytes_max),
        "ephemerals": undo.plan.ephemerals,
    }


def _step_value(step: SubtreeWrite) -> dict[str, Any]:
    """Return one write as JSON. For large data, show only the changed part, which starts after `skipped` bytes."""
    skipped = 0
    if step.verb is StepVerb.SET and max(len(step.data or b""), len(step.was or b"")) > _PREVIEW_BYTES:
        skipped = _begin_of_change(step.was or b"", step.data or b"")
    return {
        "do": step.verb.value,
        "path": step.path,
        "to": values.data_value(step.data, _PREVIEW_BYTES, skipped),
        "was": values.data_value(step.was, _PREVIEW_BYTES, skipped),
        "skipped": skipped,
        "acl": values.acl_value(step.acl) if step.verb is StepVerb.SET_ACL else None,
    }


def _begin_of_change(before: bytes, after: bytes) -> int:
    """Return an offset shortly before the first difference, at the start of a line or of a UTF-8 character."""
    lengths = range(min(len(before), len(after)) + 1)
    common = bisect_left(lengths, True, key=lambda length: before[:length] != after[:length]) - 1
    line = before.rfind(b"\n", max(0, common - _LEAD_BYTES), common) + 1
    begin = line or max(0, common - _LEAD_BYTES)
    while begin and common - begin < _LEAD_BYTES + 3 and before[begin : begin + 1] and before[begin] & 0xC0 == 0x80:
        begin -= 1
    return begin


async def carry_out(client: Client, undo: Undo, bytes_max: int = limits.FRAME_BYTES_MAX) -> list[str]:
    """Apply the plan. Raises ChangedSinceError, without writing, if a znode that was shown has changed."""
    executor.check_request_sizes(undo.plan, bytes_max)
    # The writes themselves check all versions.
    await refreshing.verify_unchanged(client, undo.plan.written[:_SHOWN_MAX], _ADVICE)
    return (await executor.execute(client, undo.plan, bytes_max=bytes_max)).messages
