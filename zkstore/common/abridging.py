"""Long lists in messages, cut down to their first few items."""

from collections.abc import Callable, Sequence


def first_few[T](items: Sequence[T], count_max: int, text_of: Callable[[T], str] = str, separator: str = ", ") -> str:
    """Name at most `count_max` items, and count the others: "/a, /b and 2,000 more"."""
    named = separator.join(map(text_of, items[:count_max]))
    if len(items) <= count_max:
        return named
    return f"{named} and {len(items) - count_max:,} more"


def first_lines(lines: Sequence[str], count_max: int, rest: str = "and {:,} more") -> list[str]:
    """Return at most `count_max` lines, and then the line `rest`, filled in with the number of the others."""
    return [*lines[:count_max], rest.format(len(lines) - count_max)] if len(lines) > count_max else list(lines)
