"""What `zkstore undo` shows. The command makes this record for super, and a server sends it to anybody else."""

from base64 import b64decode, b64encode
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from zkstore.history.undo import Undo
from zkstore.model import acl as acls
from zkstore.model.paths import text_of
from zkstore.restoring import choices, openings, preview
from zkstore.restoring.counters import Allowance
from zkstore.restoring.planner import Omission, Plan, StepVerb, SubtreeWrite
from zkstore.restoring.preview import Preview

_SENT_BYTES_MAX: Final = 8 << 20  # the limit for all steps in a server's reply
_STEP_BYTES: Final = 200  # what a step takes there besides its path, its values and its ACL


class UndoPreview(NamedTuple):
    """The writes of an undo, and all that its user must know of them.

    Attributes:
        step_count: the number of writes. A server sends only the first `steps` of a very large undo.
        questions: what the user has yet to decide, each with the flags that answer it.
        ephemerals: how many ephemerals are left out.
        kept_acls: the znodes that keep today's ACL, although they had another.
        gets_old_acls: whether an existing znode gets its old ACL.
        new_readers: those who could not read an old value, and can under today's ACL.
    """

    back_to_zxid: int
    until_zxid: int
    steps: Sequence[SubtreeWrite]
    step_count: int
    effects: Preview
    questions: Sequence[str]
    warnings: Sequence[str]
    omissions: Sequence[Omission]
    ephemerals: int
    kept_acls: Sequence[str]
    gets_old_acls: bool
    new_readers: Sequence[str]


def of(undo: Undo, chosen: Plan, allowance: Allowance, bytes_max: int) -> UndoPreview:
    """`undo.plan` has the old ACLs, and `chosen` those that will be written. `bytes_max` is the request limit."""
    differing, reverted = ({path for path, _, _ in preview.changed_acls(each)} for each in (undo.plan, chosen))
    effects = preview.of(chosen, bytes_max, allowance.advance_max)
    if deleted := [step.path.encode() for step in chosen.steps if step.verb is StepVerb.DELETE]:
        effects.cautions.append(f"only super can bring back what this deletes: {preview.listed(deleted)}")
    return UndoPreview(
        back_to_zxid=undo.back_to_zxid,
        until_zxid=undo.until_zxid,
        steps=chosen.steps,
        step_count=len(chosen.steps),
        effects=effects,
        questions=choices.questions(chosen, allowance, choices.FLAGS),
        warnings=undo.quota_warnings,
        omissions=chosen.omissions,
        ephemerals=chosen.ephemerals,
        kept_acls=sorted(map(text_of, differing - reverted)),
        gets_old_acls=bool(reverted),
        new_readers=openings.new_readers(undo.plan, chosen),
    )


def encode(shown: UndoPreview) -> dict[str, Any]:
    """Return a JSON value, in which a record is a list, and a znode's value is base64."""
    return shown._replace(steps=[])._asdict() | {"steps": list(_encoded_steps(shown.steps))}


def _encoded_steps(steps: Sequence[SubtreeWrite]) -> Iterator[dict[str, Any]]:
    size_bytes = 0
    for step in steps:
        values = {"data": step.data, "was": step.was}
        size_bytes += _STEP_BYTES + len(step.path) + acls.expanded_bytes(step.acl)
        size_bytes += sum(len(each or b"") for each in values.values())
        if size_bytes > _SENT_BYTES_MAX:
            return
        # A new znode may inherit digests that the user may not see.
        acl = step.acl if step.verb is StepVerb.SET_ACL else acls.redact(step.acl)
        texts = {name: None if each is None else b64encode(each).decode() for name, each in values.items()}
        yield step._asdict() | texts | {"verb": step.verb.value, "acl": acl}


def decode(value: dict[str, Any]) -> UndoPreview:
    """Return the record that `encode` was given."""
    shown = UndoPreview(**value)
    return shown._replace(
        steps=list(map(_decoded_step, value["steps"])),
        effects=Preview._make(shown.effects),
        omissions=list(map(Omission._make, shown.omissions)),
    )


def _decoded_step(value: dict[str, Any]) -> SubtreeWrite:
    data, was = (None if value[name] is None else b64decode(value[name]) for name in ("data", "was"))
    acl = tuple(map(acls.Acl._make, value["acl"]))
    return SubtreeWrite(**value)._replace(verb=StepVerb(value["verb"]), data=data, was=was, acl=acl)
