"""The senses in which two listings are the same. A value that is no listing, or of a later format, is the same in none.

have_same_names      what a diff asks: the rest of a listing only says when and where it was pushed
is_only_stamped      what an undo asks of later pushes: they have kept the names
is_rewrite           no push has written it, only trials (`trial_listing`)
is_only_rewritten    the same, with the proof that the Stats add
"""

from zkstore.deploy.formats import listing
from zkstore.deploy.formats.listing import Header, Listing
from zkstore.model.record import data_of, stat_of


def have_same_names(before: bytes | None, after: bytes | None) -> bool:
    """Return whether two records hold listings of the same names."""
    if before is None or after is None:
        return False
    old, new = listing.parse_known(data_of(before)), listing.parse_known(data_of(after))
    return old is not None and new is not None and old.marks.keys() == new.marks.keys()


def is_only_stamped(before: bytes, after: bytes) -> bool:
    """Return whether the writes between two records of a folder have left a listing 2 with its names."""
    has_same_names = _is_same_folder(before, after) and have_same_names(before, after)
    return has_same_names and not listing.is_version_1(data_of(after))


def is_rewrite(before: bytes | None, after: bytes | None) -> bool:
    """Return whether the value `after` is the listing `before`, as any number of trials would have rewritten it.

    A push's own write is none, even with the same names. Equal listings count; other values never do.
    """
    old, new = listing.parse_known(before), listing.parse_known(after)
    if old is None or new is None:
        return False
    if before == after:
        return True
    if new.header is None or (new.header.zxid is None and new.header.version != listing.NO_VERSION):
        return False
    return old.marks == new.marks and _notes(old) == _notes(new)


def is_only_rewritten(before: bytes | None, after: bytes | None) -> bool:
    """Like `is_rewrite`, for two records of a folder. Their Stats also reveal a push that was undone in between."""
    if before is None or after is None or not is_rewrite(data_of(before), data_of(after)):
        return False
    is_later_version = _is_same_folder(before, after) and stat_of(before).mzxid < stat_of(after).mzxid
    return is_later_version and _bound(before) == _bound(after)


def _is_same_folder(before: bytes, after: bytes) -> bool:
    old, new = stat_of(before), stat_of(after)
    return (old.czxid, old.ctime_ms) == (new.czxid, new.ctime_ms)


def _bound(folder: bytes) -> int | None:
    found = listing.parse_known(data_of(folder))
    return found.pushed_zxid(stat_of(folder)) if found and found.marks else None


def _notes(found: Listing) -> tuple[object, ...]:
    header = found.header or Header(0, 0)
    return header.label, header.time_ms
