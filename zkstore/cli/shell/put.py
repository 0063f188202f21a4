"""The shell's `put`: sets a znode, or creates it and its missing parents."""

from contextlib import suppress
from typing import Final

from zkstore.cli.shell import data_file
from zkstore.cli.shell.formatting import CommandResult
from zkstore.cli.shell.shell import Shell
from zkstore.cli.shell.syntax import FILE, Command, CommandLine, UsageError, check_path, parse_acl
from zkstore.client import new_acls
from zkstore.client.chroot import parent_of
from zkstore.client.operations import Operations
from zkstore.errors import ClientError, NodeExistsError, NoNodeError
from zkstore.model.acl import Acl
from zkstore.model.public import is_public

_TRIES_MAX: Final = 20  # Other clients may create or delete the znode or its parents meanwhile.


async def _put(shell: Shell, line: CommandLine) -> CommandResult:
    path = check_path(line.word(0))
    acl = parse_acl(line.values["--acl"]) if "--acl" in line.values else None
    if FILE not in line.values and line.word(1) == "-":
        raise UsageError(f"to read standard input, give `{FILE} -` instead of `-`; that can store a lone dash too")
    data = await data_file.data_of_line(shell, line)
    tries_left = _TRIES_MAX
    while True:
        with suppress(NoNodeError):
            if acl is not None and not is_public(acl) and is_public(await new_acls.acl_of(shell.client, path)):
                raise ClientError(
                    f"{path} exists, and everybody may read it; nothing was written. --acl is only for new znodes, so"
                    " first close this one with `zkstore shell setAcl`"
                )
            await shell.client.set(path, data)
            return CommandResult(value={"path": path, "created": []})
        try:
            created = await _create(shell.client, path, data, acl)
        except NoNodeError, NodeExistsError:
            tries_left -= 1
            if not tries_left:
                raise
        else:
            return CommandResult(notice=f"Created {path}", value={"path": path, "created": created})


async def _create(client: Operations, path: str, data: bytes, given: tuple[Acl, ...] | None) -> list[str]:
    """Create the znode and its missing parents in one txn, and return their paths."""
    paths = [*await new_acls.missing_parents(client, path), path]
    acl = await new_acls.acl_of_value(client, parent_of(paths[0]), given)
    transaction = client.transaction()
    for each in paths:
        transaction.create(each, data if each == path else b"", acl=acl)
    await transaction.commit()
    return paths


COMMAND: Final = Command(
    "put",
    "path data [--file file] [--acl acl]",
    _put,
    value_options=(FILE, "--acl"),
    min_words=2,
    max_words=2,
    binary_word=1,
)
