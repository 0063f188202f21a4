"""A fleet: the hosts that try each change at or below a path. That path's listing remembers their group and number.

The listings below it have a copy of the group, for a pusher that cannot see the path itself. Before listing 2.1, no
listing had a number, and all looked like copies.
"""

from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from zkstore.deploy.formats import listing
from zkstore.deploy.formats.listing import Header, Listing
from zkstore.deploy.formats.pushed_versions import Znodes, is_path
from zkstore.model.text_paths import ancestors, is_within

_NO_HEADER: Final = Header(0, listing.NO_VERSION)


class Fleet(NamedTuple):
    """`path` needs `host_count` hosts in `group`. The group includes any chroot."""

    path: str
    group: str
    host_count: int = 1


class Fleets:
    """The fleets that the listings among some znodes remember, without the copies of the `stale` ones."""

    def __init__(self, znodes: Znodes, stale: Collection[Fleet] = ()) -> None:
        headers = {path: _header_with_group(data) for path, (data, _) in znodes.items()}
        self._headers: Mapping[str, Header] = {
            path: header for path, header in headers.items() if header and not _is_copy_of(stale, path, header)
        }

    def has_copy_at(self, path: str) -> bool:
        """Return whether a listing has a group, but no number."""
        return path in self._headers and self._headers[path].wait is None

    def at(self, path: str) -> Fleet | None:
        """Return the fleet of the nearest named path at or above `path`. The znodes must include those above.

        If there are only copies of a group, the topmost one counts as named, with one host.
        """
        found = None
        for folder in (path, *ancestors(path)):
            header = self._headers.get(folder)
            if header is None or header.group is None:
                continue
            if found and found.group != header.group:
                break
            if header.wait is not None:
                return Fleet(folder, header.group, max(0, header.wait))
            found = Fleet(folder, header.group)
        return found


def expected_count(fleet: Fleet | None, path: str, group: str) -> int:
    """Return how many hosts a table of `path` and `group` should have. A part of a fleet's path may have fewer."""
    if fleet and (fleet.path, fleet.group) == (path, group):
        return max(1, fleet.host_count)
    return 1


def with_fleet(data: bytes | None, group: str | None, wait: int | None) -> bytes | None:
    """Return a folder's value with this group and number. An empty value becomes a listing; any other stays."""
    found = listing.parse_known(data) if data else Listing({}, None)
    if found is None or not (found.marks or wait is not None):
        return data
    return listing.encode_version_2(found.marks, (found.header or _NO_HEADER)._replace(group=group, wait=wait))


def with_fleet_of(live: bytes | None, data: bytes | None) -> bytes | None:
    """Return what an undo or a restore writes for `data`. The files go back in time, but the hosts are today's."""
    header = _header_with_group(live)
    return data if header is None else with_fleet(data, header.group, header.wait)


def _is_copy_of(fleets: Collection[Fleet], path: str, header: Header) -> bool:
    return header.wait is None and any(each.group == header.group and is_within(path, each.path) for each in fleets)


def _header_with_group(data: bytes | None) -> Header | None:
    header = listing.header_in(data)
    if header and header.group and is_path(header.group):
        return header
    return None
