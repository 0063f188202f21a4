"""Finds the subfolders whose listings still have a group that their top has left.

Before listing 2.1, a new `--report` reached only the listings of changed folders. The others look like subfolders that
were pushed with a group of their own, so only the hosts can tell them apart.
"""

from collections.abc import Iterable

from zkstore.client import internals, report_reading
from zkstore.client.client import Client
from zkstore.deploy.formats.fleets import Fleet
from zkstore.deploy.push.push_fleets import PushFleets
from zkstore.errors import NoAuthError
from zkstore.model.text_paths import overlap


async def find(client: Client, top: str, fleets: PushFleets, changed: Iterable[str]) -> set[Fleet]:
    """Return the stale fleets among those of the changed paths. The others keep their group, even without hosts."""
    own = fleets.at(top)
    if own is None:
        return set()
    doubtful = [each for each in fleets.needed(changed) if fleets.may_be_stale(each) and each.group != own.group]
    return {each for each in doubtful if await _is_stale(client, each, own.group)}


async def _is_stale(client: Client, fleet: Fleet, top_group: str) -> bool:
    """Return whether the fleet's group is gone, or the folder's hosts have all moved to the top's group."""
    chroot = internals.chroot_of(client)
    if not all(chroot.contains(each.encode()) for each in (fleet.group, top_group)):
        return False
    old, new = chroot.to_user(fleet.group.encode()), chroot.to_user(top_group.encode())
    path = chroot.to_server(fleet.path).decode()
    try:
        if await client.exists(old) is None:
            return True
        return not await _may_have_host(client, old, path) and await _may_have_host(client, new, path)
    except NoAuthError:
        return False


async def _may_have_host(client: Client, group: str, path: str) -> bool:
    async with report_reading.watch_group(client, group) as live:
        followed = {each.path for each in live.targets.values()}
        has_host = any(overlap(each, path) for each in followed)
        return has_host or bool(live.now.unreadable_count())
