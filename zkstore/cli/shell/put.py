"""The shell's `put`: sets a znode, or creates it and its missing parents."""

from contextlib import suppress
from typing import Final

from zkstore.cli.shell import data_file
from zkstore.cli.shell.formatting import CommandResult
from zkstore.cli.shell.shell import Shell
from zkstore.cli.shell.syntax import FILE, Command, CommandLine, UsageError, check_path, parse_acl
from zkstore.client import new_acls
from zkstore.client.operations import Operations
from zkstore.errors import BadVersionError, ClientError, NodeExistsError, NoNodeError
from zkstore.model.acl import Acl
from zkstore.model.public import is_public
from zkstore.model.text_paths import parent_of

_VERSION: Final = "--version"
_TRIES_MAX: Final = 20  # Other clients may create or delete the znode or its parents meanwhile.


async def _put(shell: Shell, line: CommandLine) -> CommandResult:
    path = check_path(line.word(0))
    acl = parse_acl(line.values["--acl"]) if "--acl" in line.values else None
    if FILE not in line.values and line.word(1) == "-":
        raise UsageError(f"to read standard input, give `{FILE} -` instead of `-`; that can store a lone dash too")
    version = line.number(_VERSION, default=-1)
    if _VERSION in line.values and version < 0:  # To a server, -1 means any version.
        raise UsageError(f"{_VERSION} takes a znode's version, which is at least 0")
    data = await data_file.data_of_line(shell, line)
    if _VERSION in line.values:
        return await _set_version(shell, path, data, acl, version)
    tries_left = _TRIES_MAX
    while True:
        with suppress(NoNodeError):
            return await _set(shell, path, data, acl)
        try:
            created = await _create(shell.client, path, data, acl)
        except NoNodeError, NodeExistsError:
            tries_left -= 1
            if not tries_left:
                raise
        else:
            return CommandResult(notice=f"Created {path}", value={"path": path, "created": created})


async def _set(shell: Shell, path: str, data: bytes, acl: tuple[Acl, ...] | None, version: int = -1) -> CommandResult:
    if acl is not None and not is_public(acl) and is_public(await new_acls.acl_of(shell.client, path)):
        raise ClientError(
            f"{path} exists, and everybody may read it; nothing was written. --acl is only for new znodes, so"
            " first close this one with `zkstore shell setAcl`"
        )
    await shell.client.set(path, data, version=version)
    return CommandResult(value={"path": path, "created": []})


async def _set_version(
    shell: Shell, path: str, data: bytes, acl: tuple[Acl, ...] | None, version: int
) -> CommandResult:
    try:
        return await _set(shell, path, data, acl, version)
    except BadVersionError:
        raise ClientError(
            f"{path} does not have version {version}, so nothing was written; read it again, and repeat your change"
        ) from None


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
    "path data [--file file] [--acl acl] [--version version]",
    _put,
    value_options=(FILE, "--acl", _VERSION),
    min_words=2,
    max_words=2,
    binary_word=1,
)
