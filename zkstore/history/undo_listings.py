"""Fits an undo to the listings of pushed folders. This module does no I/O.

`zkstore push` replaces a file unasked if listing 1 names it, and is not older than it. A listing that an undo writes is
as new as any file. So it must leave out each file whose value somebody else has written.

Listing 2 needs no such change, because its header shows that no push has written it there. But each push gives a new
header to its top and to the folders that it changes, which must not keep an earlier push from being undone.
"""

from collections.abc import Mapping

from zkstore.deploy.formats import listing
from zkstore.deploy.formats.listing_comparison import have_same_names, is_only_stamped, is_rewrite
from zkstore.model.record import acl_of, data_of, stat_of, with_stat
from zkstore.model.text_paths import child_of, parent_of
from zkstore.restoring import planner
from zkstore.restoring.planner import Plan, RecordChange, StepVerb


def replaced_listings(plan: Plan) -> list[str]:
    """Return the folders in which the plan replaces one listing by another."""
    return [
        path
        for path, (_, current, wanted) in _with_new_values(plan).items()
        if _listing_in(current) and _listing_in(wanted)
    ]


def without_outdated_listings(plan: Plan, live: Mapping[str, bytes | None]) -> Plan:
    """Return the plan as it fits the listings that were written since. `live` has those of `replaced_listings`.

    A later push's listing stays, unless the undo changes its names, or makes one of its folders a file again. The
    undone files then count as somebody else's, because they are newer than their listing. Otherwise the undo replaces
    a listing that has the names that it expects.
    """
    staying, replaced = {}, {}
    written = _with_new_values(plan)
    # With the mark `folder` on a file, followers would take a lock on that file for a file in a folder.
    with_wrong_marks = {
        parent_of(path) for path, each in written.items() if _listing_in(each.current) and not _listing_in(each.wanted)
    }
    for path, (_, current, wanted) in written.items():
        now = live.get(path)
        if not (now and current and listing.is_listing(data_of(now))):
            continue
        may_stay = have_same_names(current, wanted) and path not in with_wrong_marks
        if may_stay and not is_rewrite(data_of(current), data_of(now)):
            staying[path] = data_of(current)
        elif is_only_stamped(current, now):
            replaced[path] = _with_value_of(current, now)
    steps = [step for step in plan.steps if step.verb is not StepVerb.SET or step.path not in staying]
    changes = [each._replace(current=replaced.get(each.path.decode(), each.current)) for each in plan.changes]
    return _with_wanted_values(plan._replace(changes=changes, steps=steps), staying)


def paths_to_read(plan: Plan) -> list[str]:
    """Return the files in the plan's listings of version 1 that keep their values."""
    written = _with_new_values(plan)
    files = (child_of(path, name) for path, change in written.items() for name in _names_in_version_1(change.wanted))
    return [path for path in files if path not in written]


def without_others_files(plan: Plan, live: Mapping[str, bytes | None]) -> Plan:
    """Return the plan with listings that name only pushed files. `live` has the readable ones of `paths_to_read`."""
    written = _with_new_values(plan)

    def is_pushed(path: str, folder: RecordChange) -> bool:
        if path in written:
            file = written[path].wanted
            # The first push of listing 2 must not come back by itself after its undo, any more than a later one.
            if _has_later_listing(folder.current) and not listing.is_listing(file and data_of(file)):
                return False
            return _is_pushed(path, file, folder.wanted)
        return path in live and _is_pushed(path, live[path], folder.current)

    values = {}
    for path, folder in written.items():
        names = _names_in_version_1(folder.wanted)
        pushed = {name for name in names if is_pushed(child_of(path, name), folder)}
        if pushed != names:
            values[path] = listing.encode(pushed)
    if not values:
        return plan
    steps = [step._replace(data=values.get(step.path, step.data)) if step.data else step for step in plan.steps]
    return _with_wanted_values(plan, values)._replace(steps=steps)


def _with_wanted_values(plan: Plan, values: Mapping[str, bytes | None]) -> Plan:
    def changed(each: RecordChange) -> RecordChange:
        if each.wanted is None or (path := each.path.decode()) not in values:
            return each
        return each._replace(wanted=planner.with_content(each.wanted, values[path], acl_of(each.wanted)))

    return plan._replace(changes=list(map(changed, plan.changes))) if values else plan


def _with_new_values(plan: Plan) -> dict[str, RecordChange]:
    paths = {step.path.encode() for step in plan.steps if step.verb in (StepVerb.CREATE, StepVerb.SET)}
    return {change.path.decode(): change for change in plan.changes if change.path in paths}


def _listing_in(folder: bytes | None) -> listing.Listing | None:
    return listing.parse_known(folder and data_of(folder))


def _with_value_of(record: bytes, later: bytes) -> bytes:
    """Return the record after the later writes of its value. The ACL is the old one, so a change of it is noticed."""
    written = stat_of(later)
    stat = stat_of(record)._replace(version=written.version, mzxid=written.mzxid, mtime_ms=written.mtime_ms)
    return planner.with_content(with_stat(record, stat), data_of(later), acl_of(record))


def _names_in_version_1(folder: bytes | None) -> frozenset[str]:
    found = _listing_in(folder)
    return frozenset(found.marks if found and found.is_version_1 else ())


def _has_later_listing(folder: bytes | None) -> bool:
    data = folder and data_of(folder)
    return listing.is_listing(data) and not listing.is_version_1(data)


def _is_pushed(path: str, file: bytes | None, folder: bytes | None) -> bool:
    """Judge by two records of one moment. A missing file and a subfolder stay listed: they have no value to lose."""
    if file is None or listing.is_listing(data_of(file)):
        return True
    found = _listing_in(folder)
    if folder is None or found is None:
        return False
    return found.is_pushed(path.rpartition("/")[2], data_of(file), stat_of(file), stat_of(folder))
