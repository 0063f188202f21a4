"""The shell's `tree --data`: draws a subtree with the values that it had at one moment."""

import sys
from typing import Final

import trio

from zkstore.cli.common.screen import preview
from zkstore.cli.shell import formatting
from zkstore.cli.shell.formatting import CommandResult, DrawnTree
from zkstore.cli.shell.shell import Shell
from zkstore.client import internals
from zkstore.errors import ClientError, NoAuthError, NoNodeError
from zkstore.model.text_paths import parent_of

SETTLING_S_MAX: Final = 10.0


async def draw(shell: Shell, top: str, depth: int) -> CommandResult:
    """Return the subtree down to `depth` levels below `top`. It is a failure if a znode there is unreadable."""
    async with shell.renewing_client() as client, internals.mirror_down_to(client, top, depth) as mirror:
        with trio.move_on_after(SETTLING_S_MAX) as settling:
            snapshot = await anext(mirror.snapshots())
        if settling.cancelled_caught:
            raise ClientError(f"{top} changes faster than this server lets it be read; name a smaller subtree")
        closed = await mirror.unreadable()
    if not snapshot.znodes:
        raise NoAuthError(top) if closed else NoNodeError(top)

    # This is the order in which the lines are drawn.
    paths = sorted(snapshot.znodes, key=lambda path: path.split("/"))
    trees: dict[str, dict[str, DrawnTree]] = {path: {} for path in paths}
    for path in paths[1:]:
        trees[parent_of(path)][path.rpartition("/")[2]] = trees[path]
    znodes = [snapshot.znodes[path] for path in paths]
    names = formatting.tree_lines(top, trees[top])
    lines = (name + _value_text(znode.data) for name, znode in zip(names, znodes, strict=True))
    failure = formatting.refusals(closed)
    if shell.settings.as_json:
        values = [formatting.znode_value(path, *znode) for path, znode in zip(paths, znodes, strict=True)]
        return CommandResult(value=values, failure=failure)
    return CommandResult("\n".join(lines), failure=failure)


def _value_text(data: bytes | None) -> str:
    """Return what follows a znode's name. Only a terminal gets a long value cut."""
    if not data:
        return ""
    return f"  {preview(data) if sys.stdout.isatty() else formatting.data_line(data)}"
