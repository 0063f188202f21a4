"""The errors inside an exception group. Each nursery that an error leaves wraps it in one more group."""

from collections.abc import Iterator


def leaves[E: BaseException](group: BaseExceptionGroup[E]) -> Iterator[E]:
    """Yield the errors that are no groups themselves, in order and from any depth."""
    for error in group.exceptions:
        if isinstance(error, BaseExceptionGroup):
            yield from leaves(error)
        else:
            yield error


def first_leaf[E: BaseException](group: BaseExceptionGroup[E]) -> E:
    """Return the first of the `leaves`. A group is never empty."""
    return next(leaves(group))
