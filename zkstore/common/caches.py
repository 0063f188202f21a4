"""A bound for a dict that serves as a cache. `functools.lru_cache` fits only where one function computes each value."""


def drop_oldest[K, V](entries: dict[K, V], count_max: int) -> None:
    """Delete the entries that were inserted first, until at most `count_max` are left.

    To drop the least recently used ones, pop an entry and insert it again at each use.
    """
    while len(entries) > count_max:
        del entries[next(iter(entries))]
