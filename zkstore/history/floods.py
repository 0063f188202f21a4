"""Folds deletions that would bury the others into one row for each parent.

Folding only arranges a list. A folded row cannot be put back: the user opens it, and chooses a deletion.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from typing import Final

from zkstore.history.deletions import Deletion
from zkstore.model.paths import ROOT

UNFOLDED_MAX: Final = 20
"""More deletions than this below one parent are a flood."""

_NEWEST_KEPT: Final = 3
_WARNINGS_MAX: Final = 5


class Flood:
    """Deletions below one parent, newest first. `whole` has all their deletes, which may be by several sessions."""

    def __init__(self, parent: bytes, deletions: list[Deletion]) -> None:
        self.parent = parent
        self.deletions = deletions
        deletes = sorted((delete for each in deletions for delete in each.deletes), key=lambda delete: delete.zxid)
        self.whole = Deletion(deletes, is_routine=all(each.is_routine for each in deletions))


def fold(found: Sequence[Deletion]) -> tuple[list[Deletion], list[Flood]]:
    """Divide deletions, newest first, into those that keep their own rows, and floods.

    The floods with the largest subtrees come first, and routine ones last.
    """
    by_parent = defaultdict[bytes, list[Deletion]](list)
    for each in found:
        by_parent[each.parent].append(each)
    kept = {each for siblings in by_parent.values() for each in _standing_out(siblings)}
    floods = [
        Flood(parent, folded)
        for parent, siblings in by_parent.items()
        if (folded := [each for each in siblings if each not in kept])
    ]
    floods.sort(key=lambda flood: (flood.whole.is_routine, -_largest_size(flood.whole)))
    return [each for each in found if each in kept], floods


def _standing_out(siblings: list[Deletion]) -> list[Deletion]:
    """Return the deletions below one parent that keep their own rows."""
    candidates = [each for each in siblings if not each.is_routine]
    if len(candidates) <= UNFOLDED_MAX:
        return candidates
    # An accident beside a worker's jobs mostly differs from them in its session or its size.
    traits = {each: (each.last.session_id, _largest_size(each)) for each in candidates}
    counts = Counter(traits.values())
    rare = [each for each in candidates if counts[traits[each]] <= UNFOLDED_MAX]
    if len(rare) > UNFOLDED_MAX:
        del rare[_NEWEST_KEPT:]
    # After `deleteall /`, the user needs the command for each top-level subtree.
    return rare + [each for each in candidates if each.parent == ROOT and len(each.paths) > 1]


def _largest_size(deletion: Deletion) -> int:
    return 1 if len(deletion.deletes) == 1 else max(deletion.subtrees.values())


def warnings_of(missing: Sequence[Deletion], zxid: int, advice: Callable[[Deletion], str], listing: str) -> list[str]:
    """Describe the result of `deletions.missing_at`. `listing` names the place where the user sees all deletions."""
    under_way = [each for each in missing if each.last.zxid > zxid]
    earlier, floods = fold([each for each in missing if each.last.zxid <= zxid])
    single = under_way + earlier
    warnings = [f"{each.warning_for(zxid)}. {advice(each)}" for each in single[:_WARNINGS_MAX]]
    if len(single) > _WARNINGS_MAX:
        warnings.append(f"there were {len(single):,} such deletions in all; see {listing}")
    if count := sum(len(flood.whole.deletes) for flood in floods):
        warnings.append(f"earlier deletes, perhaps of finished jobs, are not reverted ({count:,}); see {listing}")
    return warnings
