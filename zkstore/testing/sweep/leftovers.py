"""Finds znodes that a run has created twice, and locks that it has left behind.

These are the two commonest results of a lost reply. A sweep warns of them, so a test need not check for them.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence

from zkstore.model.text_paths import parent_of
from zkstore.testing.requests import Created, Request, pattern_of

_Remaining = list[tuple[Request, Created]]
"""Znodes that still exist at the end of a run, each with the request that created it."""


def warnings_of(requests: Sequence[Request], cut_off: Collection[int], clean: Sequence[Request] | None) -> list[str]:
    """Return the warnings for a run with faults. `cut_off` has the lost sessions, whose ephemerals do not count.

    `clean` has the requests of a run without a fault. Whatever that run also leaves behind counts as intended. If
    there is no such run, a lock counts as left behind only if it was created twice, or a client has tried to delete it.
    """
    remaining = _remaining(requests, cut_off)
    doubled = [*_doubled(requests, remaining)]
    if clean is not None and _count_sequential(requests) <= _count_sequential(clean):
        doubled = []
    warnings = [
        f"a sequential create of {request.client} ran twice: {first} and {second}" for request, first, second in doubled
    ]

    held = _locks(remaining)
    if clean is None:
        deletes = {path for request in requests if request.kind == "delete" for path in request.paths}
        suspects = deletes | {first for _, first, _ in doubled}
        left = [(request, znode) for request, znode in held if znode.path in suspects]
    else:
        usual = [znode for _, znode in _locks(_remaining(clean, cut_off=()))]
        surplus = Counter(_parent_pattern(znode) for _, znode in held) - Counter(map(_parent_pattern, usual))
        left = []
        if len(held) > len(usual):
            left = [(request, znode) for request, znode in held if _parent_pattern(znode) in surplus]
    if left:
        request, znode = left[0]
        warnings.append(
            f"{request.client} left the ephemeral znode {znode.path} behind, where it holds or blocks a lock"
            " until the session ends"
        )
    return warnings


def _remaining(requests: Sequence[Request], cut_off: Collection[int]) -> _Remaining:
    znodes: dict[str, tuple[Request, Created]] = {}
    for request in requests:
        znodes.update((znode.path, (request, znode)) for znode in request.created)
        # A delete that was on its way when the run ended has no reply yet.
        is_unanswered = request.kind == "delete" and request.code is None and request.fault is None
        deleted = request.paths if is_unanswered else request.deleted
        for path in deleted:
            znodes.pop(path, None)
    return [
        (request, znode)
        for request, znode in znodes.values()
        if not (znode.is_ephemeral and request.session_id in cut_off)
    ]


def _locks(znodes: _Remaining) -> _Remaining:
    """Return the ephemerals that look like locks.

    An ephemeral that a multi creates without a sequence number is left out. It is more often a marker from which the
    client learns whether the multi was committed.
    """
    return [
        (request, znode)
        for request, znode in znodes
        if znode.is_ephemeral and (znode.is_sequential or request.kind == "create")
    ]


def _doubled(requests: Sequence[Request], remaining: _Remaining) -> Iterator[tuple[Request, str, str]]:
    """Find the sequential znodes that were created twice.

    Yield the request that got a fault, the path that it created, and the path of the later duplicate.
    """
    for request, first in remaining:
        if request.fault and first.is_sequential:
            index = next(at for at, each in enumerate(requests) if each is request)
            later = requests[index + 1 :]
            for second in (znode for each in later if each.client == request.client for znode in each.created):
                differs_only_in_path = second._replace(path=first.path) == first
                if differs_only_in_path and parent_of(second.path) == parent_of(first.path):
                    yield request, first.path, second.path
                    break


def _count_sequential(requests: Sequence[Request]) -> int:
    return sum(znode.is_sequential for request in requests for znode in request.created)


def _parent_pattern(znode: Created) -> str:
    """Return the parent's path with `*` for the parts that differ between runs, such as GUIDs."""
    return pattern_of("", (parent_of(znode.path),))
