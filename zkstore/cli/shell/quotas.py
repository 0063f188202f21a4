"""The shell's quota commands. Servers read the limits as text from znodes below /zookeeper/quota.

The format is ZooKeeper's: `count=2,bytes=3=;byteHardLimit=-1;countHardLimit=-1`, where -1 means no limit.
"""

from contextlib import suppress
from typing import Final, NamedTuple

from zkstore.cli.common.terminal import on_a_line
from zkstore.cli.shell import formatting
from zkstore.cli.shell.formatting import CommandResult
from zkstore.cli.shell.shell import Shell
from zkstore.cli.shell.syntax import Command, CommandLine, UsageError, check_path
from zkstore.cli.shell.znodes import subtree
from zkstore.client import new_acls
from zkstore.client.operations import Operations
from zkstore.errors import ClientError, NodeExistsError, NoNodeError, NotEmptyError
from zkstore.model.acl import WRITE
from zkstore.model.public import opens
from zkstore.model.text_paths import is_within, parent_of

_ROOT: Final = "/zookeeper/quota"
_LIMITS: Final = "zookeeper_limits"
_STATS: Final = "zookeeper_stats"

_NO_LIMIT: Final = -1


class QuotaLimits(NamedTuple):
    """The four limits of a subtree. Exceeding a soft limit only makes the server log a warning."""

    soft_count: int = _NO_LIMIT
    soft_bytes: int = _NO_LIMIT
    hard_bytes: int = _NO_LIMIT
    hard_count: int = _NO_LIMIT

    @classmethod
    def parse(cls, data: bytes | None) -> QuotaLimits:
        """Parse the text format. A missing or non-numeric value means no limit."""
        numbers = _numbers(data)
        names = ("count", "bytes", "byteHardLimit", "countHardLimit")
        return cls(*(numbers.get(name, _NO_LIMIT) for name in names))

    def encode(self) -> bytes:
        """Return the text format."""
        soft = f"count={self.soft_count},bytes={self.soft_bytes}"
        return f"{soft}=;byteHardLimit={self.hard_bytes};countHardLimit={self.hard_count}".encode()


def _numbers(data: bytes | None) -> dict[str, int]:
    """Parse the data of a limits or stats znode, such as `count=3,bytes=5`, into numbers by name."""
    numbers = {}
    for part in (data or b"").decode("utf-8", "replace").replace(";", ",").split(","):
        name, _, number = part.strip("=").partition("=")
        with suppress(ValueError):
            numbers[name] = int(number)
    return numbers


_OPTIONS: Final = {"-n": "soft_count", "-b": "soft_bytes", "-N": "hard_count", "-B": "hard_bytes"}


def _znode(path: str) -> str:
    """Return the znode below /zookeeper/quota whose children hold the limits and the usage of `path`."""
    return _ROOT if path == "/" else _ROOT + path


async def _listquota(shell: Shell, line: CommandLine) -> CommandResult:
    path = check_path(line.word(0))
    limits_path = f"{_znode(path)}/{_LIMITS}"
    notice = f"absolute path is {limits_path}"
    try:
        limits, _ = await shell.client.get(limits_path)
        stats, _ = await shell.client.get(f"{_znode(path)}/{_STATS}")
    except NoNodeError:
        raise ClientError(f"{notice}\nquota for {path} does not exist.") from None
    quota, used = (on_a_line(formatting.data_text(data)) for data in (limits, stats))
    shown = f"Output quota for {path} {quota}\nOutput stat for {path} {used}"
    return CommandResult(shown, {"limits": QuotaLimits.parse(limits)._asdict(), "used": _numbers(stats)}, notice)


async def _setquota(shell: Shell, line: CommandLine) -> CommandResult:
    path = check_path(line.word(0))
    option, limit = _one_limit(line)
    client = shell.client
    if await client.exists(path) is None:
        raise ClientError(f"{path} does not exist.")
    if await client.exists(_ROOT) is None:
        raise ClientError(f"there is no {_ROOT} here: connect without a chroot, and give the whole path")
    if path == "/" or is_within(path, _ROOT):
        raise ClientError(f"cannot set a quota for {path}: this path cannot have one; choose another znode")
    await _refuse_nesting(client, path)

    limits_path = f"{_znode(path)}/{_LIMITS}"
    stats_path = f"{_znode(path)}/{_STATS}"
    quota = QuotaLimits(**{_OPTIONS[option]: limit})
    await _create_parents(client, _znode(path))
    try:
        await _create(client, limits_path, quota.encode())
    except NodeExistsError:
        data, stat = await client.get(limits_path)
        quota = QuotaLimits.parse(data)._replace(**{_OPTIONS[option]: limit})
        await client.set(limits_path, quota.encode(), version=stat.version)
    if await client.exists(stats_path) is None:  # An interrupted command may have left only the limits.
        with suppress(NodeExistsError):
            await _create(client, stats_path, b"count=0,bytes=0")

    stats, _ = await client.get(stats_path)
    warnings = _warnings(quota, _numbers(stats))
    if opens(await new_acls.acl_of(client, limits_path), await new_acls.acl_of(client, _ROOT)) & WRITE:
        warnings.append(f"[Warning]: anybody can change this quota; to protect it too, run `setAcl -R {_ROOT} ACL`")
    return CommandResult(value=quota._asdict(), notice="\n".join(warnings))


def _one_limit(line: CommandLine) -> tuple[str, int]:
    if len(line.values) != 1:
        raise UsageError("setquota takes one of -n, -b, -N, -B with its value")
    (option,) = line.values
    limit = line.number(option, default=0, bits=64)
    if limit <= 0:
        raise UsageError(f"the {'num' if option in ('-n', '-N') else 'bytes'} quota must be greater than zero")
    return option, limit


async def _refuse_nesting(client: Operations, path: str) -> None:
    """Raise ClientError if an ancestor or a descendant of `path` has a quota. Quotas cannot be nested."""
    parent = path
    while parent.count("/") > 1:
        parent = parent_of(parent)
        if await client.exists(f"{_znode(parent)}/{_LIMITS}"):
            raise ClientError(f"{path} has a parent {parent} which has a quota")
    with suppress(NoNodeError):
        for below in await subtree(client, _znode(path)):
            owner = below.removeprefix(_ROOT).removesuffix(f"/{_LIMITS}")
            if below.endswith(f"/{_LIMITS}") and owner != path.rstrip("/"):
                raise ClientError(f"{path} has a child {owner} which has a quota")


async def _create_parents(client: Operations, path: str) -> None:
    """Create `path` and its missing ancestors below /zookeeper/quota."""
    parts = path.split("/")
    for length in range(len(_ROOT.split("/")) + 1, len(parts) + 1):
        with suppress(NodeExistsError):
            await _create(client, "/".join(parts[:length]), None)


async def _create(client: Operations, path: str, data: bytes | None) -> None:
    """Create a znode with its parent's ACL. Raises NodeExistsError even if that ACL is hidden."""
    if await new_acls.exists(client, path):
        raise NodeExistsError(path)
    try:
        await client.create(path, data, acl=await new_acls.acl_below(client, parent_of(path)))
    except new_acls.AclNeededError as error:
        raise ClientError(f"cannot protect the quota, because {error.reason}; log in as an admin of it") from None


def _warnings(quota: QuotaLimits, used: dict[str, int]) -> list[str]:
    lines = []
    for what, limits in (
        ("count", (quota.soft_count, quota.hard_count)),
        ("bytes", (quota.soft_bytes, quota.hard_bytes)),
    ):
        now = used.get(what, 0)
        if any(0 <= limit < now for limit in limits):
            lines.append(f"[Warning]: the {what} quota you create is less than the existing {what}:{now}")
    return lines


async def _delquota(shell: Shell, line: CommandLine) -> CommandResult:
    path = check_path(line.word(0))
    limits_path = f"{_znode(path)}/{_LIMITS}"
    try:
        data, stat = await shell.client.get(limits_path)
    except NoNodeError:
        raise ClientError(f"Quota does not exist for {path}") from None
    if line.flags:
        kept = QuotaLimits.parse(data)._replace(**{_OPTIONS[flag]: _NO_LIMIT for flag in line.flags})
        await shell.client.set(limits_path, kept.encode(), version=stat.version)
        return CommandResult(value=kept._asdict())
    for name in (limits_path, f"{_znode(path)}/{_STATS}"):
        with suppress(NoNodeError):
            await shell.client.delete(name)
    await _delete_empty_parents(shell.client, _znode(path))
    return CommandResult()


async def _delete_empty_parents(client: Operations, path: str) -> None:
    while path != _ROOT:
        try:
            await client.delete(path)
        except NotEmptyError, NoNodeError:
            return
        path = parent_of(path)


COMMANDS = (
    Command("listquota", "path", _listquota, min_words=1, max_words=1),
    Command("setquota", "-n|-b|-N|-B val path", _setquota, value_options=tuple(_OPTIONS), min_words=1, max_words=1),
    Command("delquota", "[-n|-b|-N|-B] path", _delquota, flags=tuple(_OPTIONS), min_words=1, max_words=1),
)
