"""The preview of an action, and its fingerprint, which the HTTP API calls `mark`.

Call these functions in a thread, because plans can be large.
"""

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

from zkstore import errors
from zkstore.deploy.formats import listing
from zkstore.model import acl as acls
from zkstore.model.escaping import shorten
from zkstore.restoring import counters, preview, scheduling
from zkstore.restoring.counters import DEFAULT_ALLOWANCE, Allowance
from zkstore.restoring.planner import Plan, StepVerb, SubtreeWrite, own_acl
from zkstore.web import differences, values
from zkstore.web.writing.actions import Action

STEPS_SHOWN_MAX: Final = 200
_PATH_AND_ACL_BYTES_MAX: Final = 256 << 10  # the limit for all shown steps together
_SENTENCES_MAX: Final = 100  # the limit for each list of messages, such as the cautions
_SENTENCE_CHARACTERS_MAX: Final = 1_000
_STEP_CHARACTERS_MIN: Final = 4_000  # how much of a step's difference is shown, however many steps there are
_BEGINNING_BYTES: Final = 2_000  # how much is shown of a value that is created or deleted
_COMPARED_BYTES_MAX: Final = 8 << 20  # the limit for all shown steps together
_TERMS_MAX: Final = 100


class StalePreviewError(errors.ZkStoreError):
    """The action would now do something that its preview did not show."""


def mark(action: Action) -> str:
    """Return a fingerprint, which has one hash for each of the action's terms and each effect on ephemerals.

    A term is one thing that the user agrees to, such as the set of znodes to delete; see `Action.terms`.
    The ephemerals' names do not count, because each holder of a lock creates an ephemeral with a new name.
    """
    hashes = sorted({_hash(term) for term in action.terms()})
    if len(hashes) > _TERMS_MAX:
        hashes = [_hash(hashes)]
    hashes += (_hash([effect.value]) for effect in preview.affected_ephemerals(action.plan))
    # A parent that is closed after the preview calls for a new one, which offers the choice.
    if action.plan.openings:
        hashes.append(_hash(["openings"]))
    return "-".join(hashes)


def is_covered(current: str, confirmed: str) -> bool:
    """Return whether every term of the `current` fingerprint is in the fingerprint that the user has confirmed.

    Terms may have vanished since the preview: it does no harm if a lock was released or a queue drained.
    """
    return all(each in confirmed for each in current.split("-"))


def _hash(term: Iterable[object]) -> str:
    digest = hashlib.sha256()
    for part in term:
        digest.update(repr(part).encode())
    return digest.hexdigest()[:24]


def value(
    action: Action, bytes_max: int, allowance: Allowance = DEFAULT_ALLOWANCE, first_step: int = 0
) -> dict[str, Any]:
    """Return the preview as JSON. Its size is bounded, so it has only some steps, from the index `first_step` on."""
    plan = action.plan
    schedule = scheduling.of(plan, bytes_max, allowance.advance_max)
    out_of_reach = counters.out_of_reach(plan, allowance.advance_max)
    effects = preview.of_scheduled(plan, schedule)
    counts = {verb.value: sum(step.verb is verb for step in plan.steps) for verb in StepVerb}
    is_at_once = action.may_be_atomic and scheduling.is_atomic(plan, schedule)
    cautions = [*action.cautions, *effects.cautions]
    if not is_at_once and counts[StepVerb.CREATE.value]:  # A server that dies meanwhile cannot say this afterwards.
        cautions.append("if these writes are interrupted, repeat this action to finish them")
    return {
        "mark": mark(action),
        "openings": shorten(preview.of_openings(plan), _SENTENCE_CHARACTERS_MAX),
        "far_counters": shorten(preview.of_far_counters(out_of_reach), _SENTENCE_CHARACTERS_MAX),
        "advance_needed": max(out_of_reach.values(), default=0),
        "access": first(effects.access),
        "new_access": first(effects.new_access),
        "live_ephemerals": first(effects.ephemerals),
        "cautions": first(cautions),
        "omissions": first(plan.omissions),
        "ephemerals": plan.ephemerals,
        "count": len(plan.steps),
        "counts": {verb: count for verb, count in counts.items() if count or verb != StepVerb.ADVANCE.value},
        "steps": list(_steps_from(plan, first_step)),
        "is_at_once": is_at_once,
    }


def first(sentences: Sequence[object]) -> list[str]:
    """Return the first sentences, shortened if necessary, and a last line that counts the others."""
    shown = [shorten(str(each), _SENTENCE_CHARACTERS_MAX) for each in sentences[:_SENTENCES_MAX]]
    left = len(sentences) - len(shown)
    return [*shown, f"and {left:,} more"] if left else shown


def _steps_from(plan: Plan, first_step: int) -> Iterator[dict[str, Any]]:
    steps = plan.steps[first_step : first_step + STEPS_SHOWN_MAX]
    with_new_acl = {step.path.encode() for step in steps if step.verb is StepVerb.SET_ACL}
    old_records = {
        path.decode(): current for path, current, _ in plan.changes if current is not None and path in with_new_acl
    }
    characters_max = max(_STEP_CHARACTERS_MIN, differences.CHARACTERS_MAX // max(1, len(steps)))
    size = compared_bytes = 0
    for step in steps:
        shown: dict[str, Any] = {"do": step.verb.value, "path": step.path, "acl": None}
        if step.verb is not StepVerb.SET:
            was, data = (values.beginning(each or b"", _BEGINNING_BYTES) for each in (step.was, step.data))
            shown["difference"] = differences.rows(was, data, characters_max)
            shown["bytes_left_out"] = _data_bytes(step) - len(was) - len(data)
        elif compared_bytes < _COMPARED_BYTES_MAX:
            shown |= {"difference": differences.rows(step.was, step.data, characters_max), "bytes_left_out": 0}
            compared_bytes += _data_bytes(step)
        else:
            shown |= {"difference": [], "bytes_left_out": _data_bytes(step)}
        if listing.is_listing(step.data) or listing.is_listing(step.was):
            shown["is_listing"] = True
        size += len(step.path) + acls.expanded_bytes(step.acl)
        if step.verb is StepVerb.CREATE:  # The new znode may inherit digests that the user may not see.
            shown["acl"] = values.acl_value(acls.redact(step.acl))
        elif step.verb is StepVerb.SET_ACL:
            old_acl = acls.redact(own_acl(old_records[step.path]))
            shown |= {"acl": values.acl_value(step.acl), "acl_was": values.acl_value(old_acl)}
            size += acls.expanded_bytes(old_acl)
        yield shown
        if size > _PATH_AND_ACL_BYTES_MAX:
            return


def _data_bytes(step: SubtreeWrite) -> int:
    return len(step.was or b"") + len(step.data or b"")
