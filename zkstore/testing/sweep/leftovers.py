"""Finds the two commonest traces of a lost reply in a run's requests, so that a test needs no assertion for them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Sequence

from zkstore.client.chroot import parent_of
from zkstore.testing.requests import Created, Request, pattern_of

_Remaining = list[tuple[Request, Created]]


def warnings_of(requests: Sequence[Request], cut_off: Collection[int], clean: Sequence[Request] | None) -> list[str]:
    """Return what a run with faults has left. The sessions in `cut_off` are lost, and their ephemerals with them.

    `clean` are the requests of a run without a fault. What that leaves too is the program's intent.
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
        left = [(request, znode) for request, znode in held if znode.path in deletes | {each[1] for each in doubled}]
    else:
        usual = [znode for _, znode in _locks(_remaining(clean, ()))]
        surplus = Counter(_place(znode) for _, znode in held) - Counter(map(_place, usual))
        left = [each for each in held if _place(each[1]) in surplus] if len(held) > len(usual) else []
    return warnings + [
        f"{request.client} left the ephemeral znode {znode.path} behind, where it holds or blocks a lock"
        " until the session ends"
        for request, znode in left[:1]
    ]


def _remaining(requests: Sequence[Request], cut_off: Collection[int]) -> _Remaining:
    znodes: dict[str, tuple[Request, Created]] = {}
    for request in requests:
        znodes.update((znode.path, (request, znode)) for znode in request.created)
        # A delete that was on its way when the run ended has no reply yet.
        is_unanswered = request.kind == "delete" and request.code is None and request.fault is None
        for path in request.paths if is_unanswered else request.deleted:
            znodes.pop(path, None)
    return [each for each in znodes.values() if not (each[1].is_ephemeral and each[0].session_id in cut_off)]


def _locks(znodes: _Remaining) -> _Remaining:
    """A plain ephemeral in a multi is more often the ticket by which a client learns of its commit."""
    return [
        (request, znode)
        for request, znode in znodes
        if znode.is_ephemeral and (znode.is_sequential or request.kind == "create")
    ]


def _doubled(requests: Sequence[Request], remaining: _Remaining) -> Iterator[tuple[Request, str, str]]:
    """Yield the sequential znodes that a request with a fault has created, and a later request again."""
    for request, first in remaining:
        if request.fault and first.is_sequential:
            later = requests[next(at for at, each in enumerate(requests) if each is request) + 1 :]
            for second in (znode for each in later if each.client == request.client for znode in each.created):
                if second[1:] == first[1:] and parent_of(second.path) == parent_of(first.path):
                    yield request, first.path, second.path
                    break


def _count_sequential(requests: Sequence[Request]) -> int:
    return sum(znode.is_sequential for request in requests for znode in request.created)


def _place(znode: Created) -> str:
    return pattern_of("", (parent_of(znode.path),))
