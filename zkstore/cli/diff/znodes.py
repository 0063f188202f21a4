"""Judges and prints a znode that differs between two trees."""

from collections.abc import Iterator
from typing import Any, Final

from zkstore.cli.common.acl_format import acl_text, acl_value
from zkstore.cli.common.data_difference import data_difference
from zkstore.cli.common.screen import Screen, data_value, path_text, preview
from zkstore.model import record as records_
from zkstore.offline.inspection.diff import Aspect, ZnodeDifference
lazy from zkstore.deploy.formats.listing_comparison import have_same_names

SIGNS: Final = {"added": ("+", "green"), "removed": ("-", "red"), "changed": ("~", "yellow")}


def without_push_notes(each: ZnodeDifference) -> ZnodeDifference | None:
    """Return what differs if two listings of the same names count as equal, or None.

    The rest of a listing says when and where it was pushed, as a Stat does.
    """
    if not have_same_names(each.before, each.after):
        return each
    aspects = tuple(aspect for aspect in each.aspects if aspect is not Aspect.DATA)
    return each._replace(aspects=aspects) if aspects else None


def change_of(each: ZnodeDifference) -> str:
    """Return one of the keys of `SIGNS`."""
    if each.before is None:
        return "added"
    return "removed" if each.after is None else "changed"


def print_difference(each: ZnodeDifference, screen: Screen, *, has_details: bool) -> None:
    """Print a difference as one line of text or JSON. With `has_details`, the text is followed by `details_of`."""
    if screen.is_json:
        screen.value(value_of(each))
        return
    sign, colour = SIGNS[change_of(each)]
    aspects = f"  ({', '.join(aspect.value for aspect in each.aspects)})" if each.aspects else ""
    screen.line(screen.colour(f"{sign} {path_text(each.path)}", colour) + aspects)
    if has_details:
        screen.difference(details_of(each))


def details_of(each: ZnodeDifference) -> Iterator[str]:
    """Yield the lines that say how the data, the ACL and the Stat differ."""
    if each.before is None or each.after is None:
        if data := records_.data_of(each.before or each.after or b""):
            yield f"{'+' if each.before is None else '-'} {preview(data)}"
        return
    if Aspect.DATA in each.aspects:
        yield from data_difference(records_.data_of(each.before), records_.data_of(each.after))
    if Aspect.ACL in each.aspects:
        yield f"- acl {acl_text(records_.acl_of(each.before))}"
        yield f"+ acl {acl_text(records_.acl_of(each.after))}"
    if Aspect.STAT in each.aspects:
        old, new = records_.stat_of(each.before), records_.stat_of(each.after)
        pairs = zip(old._fields, old, new, strict=True)
        yield from (f"  {name} {was} -> {now}" for name, was, now in pairs if was != now)


def value_of(each: ZnodeDifference) -> dict[str, Any]:
    """Return a difference for JSON."""
    value: dict[str, Any] = {"path": path_text(each.path), "change": change_of(each)}
    if each.aspects:
        value["aspects"] = [aspect.value for aspect in each.aspects]
    for name, record in (("before", each.before), ("after", each.after)):
        if record is not None:
            stat = records_.stat_of(record)._asdict()
            value[name] = {
                **data_value(records_.data_of(record)),
                "acl": acl_value(records_.acl_of(record)),
                "stat": stat,
            }
    return value
