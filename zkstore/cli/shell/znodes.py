"""The shell's commands that create, read, write and delete znodes and subtrees."""

from __future__ import annotations

import base64
import binascii
import sys
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from zkstore.cli.common.progress import progress_to_stderr
from zkstore.cli.common.terminal import RAW_AT_TERMINAL, can_redraw, clear_status, counted, on_a_line
from zkstore.cli.shell import data_file, formatting, history
from zkstore.cli.shell.formatting import CommandResult
from zkstore.cli.shell.shell import Shell
from zkstore.cli.shell.syntax import FILE, Command, CommandLine, UsageError, check_path, parse_acl
from zkstore.client.operations import Operations
from zkstore.client.transaction import in_batches
from zkstore.client.watch_table import EventReceiver
from zkstore.common.progress import CountReport
from zkstore.errors import ClientError, NoAuthError, NoNodeError, NotEmptyError, RequestError
from zkstore.model.acl import OPEN_ACL, READ
from zkstore.model.escaping import escape_line, is_text
from zkstore.model.paths import ROOT, is_reserved
from zkstore.model.public import public_perms
from zkstore.model.text_paths import child_of, split
lazy from zkstore.cli.shell import recursive_writes, tree_data
lazy from zkstore.client import internals

_RECURSIVE: Final = ("-r", "-R")
_ANY_DEPTH: Final = 1 << 30  # deeper than any tree
LISTS_AT_ONCE: Final = 100
"""How many listings are pipelined, so that they share one round trip to a distant server."""


async def _create(shell: Shell, line: CommandLine) -> CommandResult:
    container, ephemeral, sequential = (flag in line.flags for flag in ("-c", "-e", "-s"))
    ttl_ms = line.duration_ms("-t") if "-t" in line.values else None
    if container and (ephemeral or sequential):
        raise UsageError("-c cannot be combined with -s or -e. Containers cannot be ephemeral or sequential.")
    if ttl_ms is not None and (ephemeral or container):
        raise UsageError("TTLs cannot be used with Ephemeral or Container znodes")

    path = line.word(0)
    # A sequential path may end with a slash, because the server appends the number.
    if not sequential:
        check_path(path)
    data = await data_file.data_of_line(shell, line) if len(line.words) > 1 else None
    created = await shell.client.create(
        path,
        data,
        acl=parse_acl(line.word(2)) if len(line.words) > 2 else OPEN_ACL,
        ephemeral=ephemeral,
        sequential=sequential,
        container=container,
        ttl_ms=ttl_ms,
    )
    has_login = shell.settings.auth or shell.settings.tls or shell.added_logins
    # No ACL was given, and the new znode is a child of the root.
    if has_login and len(line.words) < 3 and created.count("/") == 1:
        await _warn_of_inherited_acl(shell, created)
    return CommandResult(notice=f"Created {created}", value=created)


async def _warn_of_inherited_acl(shell: Shell, path: str) -> None:
    """Warn if a new child of the root has inherited world:anyone:r through zkstore.inheritAcl.

    Such a znode is neither open nor private, which users do not expect.
    """
    with suppress(ClientError, RequestError):  # The create has succeeded.
        acl, _ = await shell.client.get_acl(path)
        if public_perms(acl) == READ:
            shell.print_error(
                f"warning: {on_a_line(path)} has inherited world:anyone:r, so other clients can read it and what you"
                " create below it, but cannot write there. Name its users with setAcl"
            )


async def _get(shell: Shell, line: CommandLine) -> CommandResult:
    path = check_path(line.word(0))
    is_raw = "--raw" in line.flags
    if is_raw and (line.flags != {"--raw"} or shell.settings.as_json):
        raise UsageError("--raw writes only the data, so it cannot be combined with -s, -w, -b, -x or --json")
    if history.AT in line.values:
        data, stat = await history.get(shell, line, path)
    else:
        data, stat = await shell.client.get(path, watch=shell.watch if "-w" in line.flags else None)
    if is_raw:
        if sys.stdout.isatty() and not is_text(data or b""):
            raise ClientError(RAW_AT_TERMINAL)
        return CommandResult(raw=data or b"")
    if "-b" in line.flags and data is not None:
        shown = base64.b64encode(data).decode()
    elif "-x" in line.flags and data is not None:
        shown = formatting.hex_table(data)
    else:
        shown = formatting.data_text(data)
    if "-s" in line.flags:
        shown += "\n" + formatting.stat_block(stat)
    return CommandResult(shown, formatting.znode_value(path, data, stat))


async def _set(shell: Shell, line: CommandLine) -> CommandResult:
    data = await data_file.data_of_line(shell, line)
    if "-b" in line.flags:
        if FILE in line.values:
            data = b"".join(data.split())  # The program `base64` breaks its output into lines.
        try:
            # Like zkCli.sh, accept base64 without padding.
            data = base64.b64decode(data if b"=" in data else data + b"=" * (-len(data) % 4), validate=True)
        except binascii.Error as error:
            raise UsageError(f"the data is not base64: {error}") from None
    stat = await shell.client.set(check_path(line.word(0)), data, version=line.number("-v", default=-1))
    return CommandResult(formatting.stat_block(stat) if "-s" in line.flags else None, formatting.stat_value(stat))


async def _stat(shell: Shell, line: CommandLine) -> CommandResult:
    path = check_path(line.word(0))
    if history.AT in line.values:
        stat = await history.stat(shell, line, path)
    else:
        stat = await shell.client.exists(path, watch=shell.watch if "-w" in line.flags else None)
    if stat is None:
        raise NoNodeError(path)
    return CommandResult(formatting.stat_block(stat), formatting.stat_value(stat))


async def _ls(shell: Shell, line: CommandLine) -> CommandResult:
    path = check_path(line.word(0))
    if history.AT in line.values:
        names, stat = await history.children(shell, line, path)
    elif "-R" in line.flags:
        closed: list[str] = []
        paths = await subtree(shell.client, path, watch=shell.watch if "-w" in line.flags else None, closed=closed)
        return CommandResult("\n".join(map(on_a_line, paths)), paths, failure=formatting.refusals(closed))
    else:
        names, stat = await shell.client.children_and_stat(path, watch=shell.watch if "-w" in line.flags else None)
    shown = f"[{', '.join(map(on_a_line, names))}]"
    if "-s" in line.flags:
        return CommandResult(
            f"{shown}\n{formatting.stat_block(stat)}", {"children": names, "stat": formatting.stat_value(stat)}
        )
    return CommandResult(shown, names)


async def subtree(
    client: Operations, path: str, *, watch: EventReceiver | None = None, closed: list[str] | None = None
) -> list[str]:
    """Return the paths of a subtree in zkCli.sh's order: all children of a znode before any of their children.

    If `watch` is given, it is set as a one-time child watch on each znode. Znodes that are deleted during the walk may
    be left out. Raises NoNodeError if `path` does not exist, and NoAuthError if a znode's children may not be listed.
    If `closed` is given, a znode below `path` that may not be listed is appended to `closed`, and raises no error.
    """
    below = await _walk(client, path, _ANY_DEPTH, watch=watch, closed=closed)
    paths = [path]
    rest = [path]
    while rest:
        children = below.get(rest.pop(), [])
        paths += children
        rest += reversed(children)
    return paths


async def _walk(
    client: Operations, top: str, depth: int, *, watch: EventReceiver | None = None, closed: list[str] | None
) -> dict[str, list[str]]:
    """Return the children's paths by their parent, for `depth` levels from `top` down. See `subtree` for the rest."""
    below: dict[str, list[str]] = {}
    level = {top: await client.children(top, watch=watch)}
    while level and depth:
        below |= {parent: [child_of(parent, name) for name in names] for parent, names in level.items()}
        depth -= 1
        children = [child for parent in level for child in below[parent]]
        level = await children_of_each(client, children, watch=watch, closed=closed) if depth else {}
    return below


async def children_of_each(
    client: Operations, paths: list[str], *, watch: EventReceiver | None = None, closed: list[str] | None
) -> dict[str, list[str]]:
    """Return the child names of each path that still exists. See `subtree` for `closed`."""
    by_parent: dict[str, list[str]] = {}
    for some in _batches(paths):
        for path, names in zip(some, await client.children_of(some, watch=watch), strict=True):
            if isinstance(names, NoAuthError) and closed is not None:
                closed.append(path)
            elif isinstance(names, list):
                by_parent[path] = names
            elif not isinstance(names, NoNodeError):
                raise names
    return by_parent


def _batches(paths: list[str]) -> Iterator[list[str]]:
    """Split the paths into batches. Show the progress only on a terminal, because scripts expect zkCli.sh's output."""
    progress = progress_to_stderr("zkstore shell")
    count = 0
    for some in in_batches(paths, lambda path: len(path.encode()), LISTS_AT_ONCE):
        yield some
        count += len(some)
        if can_redraw(sys.stderr):
            progress(CountReport(count, len(paths), "znodes listed"))
    clear_status()


async def _delete(shell: Shell, line: CommandLine) -> CommandResult:
    await shell.client.delete(check_path(line.word(0)), version=line.number("-v", default=-1))
    return CommandResult()


async def _deleteall(shell: Shell, line: CommandLine) -> CommandResult:
    batch = line.number("-b", default=0) if "-b" in line.values else None
    if batch is not None and batch < 1:
        raise UsageError("-b takes a number greater than zero")
    top = check_path(line.word(0))
    is_dry_run = "--dry-run" in line.flags
    if batch is None and not is_dry_run and (count := await _delete_at_once(shell, top)):
        return CommandResult(value=count)
    client = shell.live_client()
    return await recursive_writes.delete_all(shell, client, top, batch, is_dry_run=is_dry_run)


async def _rm(shell: Shell, line: CommandLine) -> CommandResult:
    path = check_path(line.word(0))
    if line.flags.isdisjoint(_RECURSIVE):
        try:
            return await _delete(shell, line)
        except NotEmptyError:
            raise ClientError(f"{path} has children, so nothing was deleted; -r previews deleting them too") from None
    if "-v" in line.values:
        raise UsageError("-v is for one znode, and not for -r")
    if "--apply" in line.flags:
        result = await _deleteall(shell, line)
        assert isinstance(result.value, int), "it is the number of znodes"
        return result._replace(notice=f"Deleted {counted(result.value, 'znode')}")
    result = await _deleteall(shell, line._replace(flags=frozenset(["--dry-run"])))
    return result._replace(text=f"{result.text}. To delete them, add --apply")


async def _delete_at_once(shell: Shell, top: str) -> int | None:
    """Delete a user's subtree in one txn. Return the number of znodes, or None if nothing was deleted."""
    server_path = internals.chroot_of(shell.client).to_server(top)
    if server_path == ROOT or is_reserved(server_path):
        return None
    unknown = f"either everything was deleted, or nothing. Run it again, unless {escape_line(top)} is gone"
    try:
        return await internals.delete_atomically(shell.client, top)
    except RequestError:
        raise
    except ClientError as error:
        raise ClientError(f"{formatting.error_line(error)}\n{unknown}") from error
    except BaseException:
        shell.print_error(f"stopped; {unknown}")
        raise


async def _tree(shell: Shell, line: CommandLine) -> CommandResult:
    path = check_path(line.word(0, "/"))
    depth = line.number("--depth", _ANY_DEPTH)
    if depth < 0:
        raise UsageError("--depth takes a number from 0 up")
    if "--data" in line.flags:
        return await tree_data.draw(shell, path, depth)

    root: dict[str, formatting.DrawnTree] = {}
    closed: list[str] = []
    drawn = {path: root}
    for parent, children in (await _walk(shell.client, path, depth, closed=closed)).items():
        for child in children:
            _, name = split(child)
            drawn[parent][name] = drawn[child] = {}
    text = "\n".join(formatting.tree_lines(path, root))
    return CommandResult(text, {path: root}, failure=formatting.refusals(closed))


async def _get_ephemerals(shell: Shell, line: CommandLine) -> CommandResult:
    prefix = line.word(0, "/")
    if not prefix.startswith("/"):
        check_path(prefix)  # This raises. A prefix must start with a slash, but need not be a valid path.
    paths = await shell.client.ephemerals(prefix)
    return CommandResult(f"[{', '.join(map(on_a_line, paths))}]", paths)


async def _get_all_children_number(shell: Shell, line: CommandLine) -> CommandResult:
    count = await shell.client.descendant_count(check_path(line.word(0)))
    return CommandResult(str(count), count)


async def _sync(shell: Shell, line: CommandLine) -> CommandResult:
    try:
        await shell.client.sync(check_path(line.word(0)))
    except RequestError as error:
        raise ClientError(f"Sync has failed. rc={error.code}") from error
    return CommandResult("Sync is OK", value=True)


COMMANDS = (
    Command(
        "create",
        "[-s] [-e] [-c] [-t ttl] path [data] [acl] [--file file]",
        _create,
        flags=("-s", "-e", "-c"),
        value_options=("-t", FILE),
        min_words=1,
        max_words=3,
        binary_word=1,
    ),
    Command(
        "get",
        "[-s] [-w] [-b] [-x] path [--raw] [--at zxid|time]",
        _get,
        flags=("-s", "-w", "-b", "-x", "--raw"),
        value_options=(history.AT,),
        min_words=1,
        max_words=1,
        legacy_option="-w",
    ),
    Command(
        "set",
        "path data [-s] [-v version] [-b] [--file file]",
        _set,
        flags=("-s", "-b"),
        value_options=("-v", FILE),
        min_words=2,
        max_words=2,
        binary_word=1,
        legacy_option="-v",
    ),
    Command(
        "stat",
        "[-w] path [--at zxid|time]",
        _stat,
        flags=("-w",),
        value_options=(history.AT,),
        min_words=1,
        max_words=1,
        legacy_option="-w",
    ),
    Command(
        "ls",
        "[-s] [-w] [-R] path [--at zxid|time]",
        _ls,
        flags=("-s", "-w", "-R"),
        value_options=(history.AT,),
        min_words=1,
        max_words=1,
        legacy_option="-w",
    ),
    Command(
        "delete", "[-v version] path", _delete, value_options=("-v",), min_words=1, max_words=1, legacy_option="-v"
    ),
    Command(
        "deleteall",
        "path [-b batch size] [--dry-run]",
        _deleteall,
        flags=("--dry-run",),
        value_options=("-b",),
        min_words=1,
        max_words=1,
    ),
    Command(
        "rm",
        "[-r|-R] [-v version] path [--apply]",
        _rm,
        flags=(*_RECURSIVE, "--apply"),
        value_options=("-v",),
        min_words=1,
        max_words=1,
    ),
    Command("tree", "[path] [--depth N] [--data]", _tree, flags=("--data",), value_options=("--depth",), max_words=1),
    Command("getEphemerals", "[path]", _get_ephemerals, max_words=1),
    Command("getAllChildrenNumber", "path", _get_all_children_number, min_words=1, max_words=1),
    Command("sync", "path", _sync, min_words=1, max_words=1),
)
