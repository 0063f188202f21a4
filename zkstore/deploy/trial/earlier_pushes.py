"""What a push does about earlier ones from outside their queue: find them, stop them, or outdate a stopped one."""

from collections.abc import Callable
from contextlib import suppress
from typing import Final, NamedTuple

import anyio

from zkstore import errors
from zkstore.client import internals, report_reading
from zkstore.client.client import Client
from zkstore.deploy.formats import trials
from zkstore.deploy.formats.trials import Record
from zkstore.deploy.push.push_sender import Prepared, Push
from zkstore.deploy.trial.trial_znodes import TrialZnodes
from zkstore.model.text_paths import is_within

_OUTDATING_S: Final = 2.0


class EarlierPush(NamedTuple):
    """Another push. `znodes` are those of its trial, the record first. All paths are the client's."""

    path: str
    znodes: list[str]


async def find(client: Client, push: Push, group: str) -> list[EarlierPush]:
    """Return the visible pushes that may change the files of `push`, the last one first. `group` has any chroot."""
    chroot = internals.chroot_of(client)
    if not chroot.contains(group.encode()):
        return []
    try:
        async with report_reading.watch_group(client, chroot.to_user(group.encode())) as live:
            now = live.now
    except errors.NoAuthError:
        return []
    top = chroot.to_server(push.top).decode()

    def is_own(path: str) -> bool:
        return is_within(path, top) and chroot.to_user(path.encode()) not in push.choices.excluded

    def may_change_own_files(record: Record) -> bool:
        if record.changes:
            return any(map(is_own, record.changes))
        return is_own(record.path) or is_within(top, record.path)  # It has not planned yet.

    def znodes_of(owner: int) -> list[str]:
        owned = sorted((stat.czxid, path) for path, (_, stat) in now.znodes.items() if stat.ephemeral_owner == owner)
        return [chroot.to_user(path.encode()) for _, path in owned if trials.is_trial_path(path)]

    return [
        EarlierPush(chroot.to_user(record.path.encode()), znodes_of(stat.ephemeral_owner))
        for record, stat in sorted(now.records(), key=lambda each: each[1].czxid, reverse=True)
        if may_change_own_files(record)
    ]


async def stop(client: Client, earlier: EarlierPush) -> None:
    """Without its record, a push cannot commit. Without their turns, the hosts go back, even if the pusher hangs.

    Stop the last one first, or it would begin its trial. Raises NoAuthError.
    """
    for path in earlier.znodes:
        with suppress(errors.NoNodeError):
            await client.retry(client.delete, path)


async def outdate_stopped(new_client: Callable[[], Client], push: Push, written: Prepared, group: str) -> None:
    """If a push has written nothing, queue for a moment, so that history no longer has a stopped push as the last.

    `history.stopped_pushes.has_later_push` finds that in the log. It is not needed while a push has written the newest
    listing, and is never worth an error.
    """
    written_zxid, pushed_zxid = written.tree.versions.last_zxids(push.top)
    if written_zxid > pushed_zxid and not (written.plan.writes or written.plan.is_refused):
        with anyio.move_on_after(_OUTDATING_S), suppress(errors.ClientError, errors.RequestError):
            async with new_client() as own:
                await TrialZnodes(await own.session_lease(), group, push.top).join_queue(push.stamp.label)
