"""Keeps an undo from passing off a program's value as a pushed one. This module does no I/O.

`zkstore push` replaces a file unasked if its folder's listing names it, and is not older than it. A listing that an
undo writes is as new as any file. So it must leave out each file whose value somebody else has written.
"""

from collections.abc import Mapping

from zkstore.client.chroot import child_of
from zkstore.client.restoring import planner
from zkstore.client.restoring.planner import Plan, RecordChange, StepVerb
from zkstore.model import listing
from zkstore.model.record import acl_of, data_of, stat_of


def paths_to_read(plan: Plan) -> list[str]:
    """Return the files in the plan's listings that keep their values."""
    written = _with_new_values(plan)
    files = (child_of(path, name) for path, change in written.items() for name in _names(path, change.wanted))
    return [path for path in files if path not in written]


def without_others_files(plan: Plan, live: Mapping[str, bytes | None]) -> Plan:
    """Return the plan with listings that name only pushed files. `live` has the readable ones of `paths_to_read`."""
    written = _with_new_values(plan)

    def is_pushed(path: str, folder: RecordChange) -> bool:
        if path in written:
            return _is_pushed(written[path].wanted, folder.wanted)
        return path in live and _is_pushed(live[path], folder.current)

    values = {}
    records = {}
    for path, folder in written.items():
        names = _names(path, folder.wanted)
        pushed = {name for name in names if is_pushed(child_of(path, name), folder)}
        if folder.wanted is not None and pushed != names:
            values[path] = listing.encode(pushed)
            records[folder.path] = planner.with_content(folder.wanted, values[path], acl_of(folder.wanted))
    if not values:
        return plan

    changes = [each._replace(wanted=records.get(each.path, each.wanted)) for each in plan.changes]
    steps = [step._replace(data=values.get(step.path, step.data)) if step.data else step for step in plan.steps]
    return plan._replace(changes=changes, steps=steps)


def _with_new_values(plan: Plan) -> dict[str, RecordChange]:
    paths = {step.path.encode() for step in plan.steps if step.verb in (StepVerb.CREATE, StepVerb.SET)}
    return {change.path.decode(): change for change in plan.changes if change.path in paths}


def _names(path: str, folder: bytes | None) -> frozenset[str]:
    data = folder and data_of(folder)
    return (listing.decode(path, data) if listing.is_version_1(data) else None) or frozenset()


def _is_pushed(file: bytes | None, folder: bytes | None) -> bool:
    """Judge by two records of one moment. A missing file and a subfolder stay listed: they have no value to lose."""
    if file is None or listing.is_listing(data_of(file)):
        return True
    return folder is not None and listing.is_listing(data_of(folder)) and stat_of(file).mzxid <= stat_of(folder).mzxid
