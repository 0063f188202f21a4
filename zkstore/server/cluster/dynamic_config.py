"""Keeps ZooKeeper's dynamic configuration files in line with the committed membership, for operators' scripts.

    zoo.cfg.dynamic.VERSION   the server lines; VERSION is the config version in /zookeeper/config
    zoo.cfg                   refers to that file (dynamicConfigFile) instead of listing the servers
    zoo.cfg.bak               the original zoo.cfg, with its server lines

The files have ZooKeeper's layout, and are written only if reconfig is enabled. The rest of zoo.cfg stays as the
operator wrote it. The log also stores the membership, so failing to write a file does not stop the server.
"""

import logging
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Final

import trio

from zkstore.common import decoding, file_status
from zkstore.consensus.membership import ClientAddress, Membership, ServerLine
from zkstore.errors import ConfigError, StorageError
from zkstore.net.listeners import ALL_INTERFACES
from zkstore.server.config import properties, settings, sources
from zkstore.server.config.sources import MEMBER_KEY, RawSetting
from zkstore.storage.durable_files import replace_file

logger = logging.getLogger(__name__)

_POINTER: Final = "dynamicConfigFile"
_CLIENT: Final = ("clientPort", "clientPortAddress")
_SECURE_CLIENT: Final = ("secureClientPort", "secureClientPortAddress")


class DynamicConfigFiles:
    """One server's dynamic configuration files. `update` may be called at any time, and `run` does the writing."""

    def __init__(self, config_file: Path, server_id: int, named: Membership) -> None:
        """`named` is the membership that the files already contain."""
        self._config_file = config_file
        self._named = named
        self._server_id = server_id
        self._members: Membership | None = None
        self._has_update = trio.Event()
        self._has_warned = False

    def update(self, members: Membership) -> None:
        """Schedule a write of these members.

        If this server is not among them, write nothing, because it could not restart from files that do not list it.
        """
        if self._server_id in members.by_id:
            self._members = members
            self._has_update.set()

    async def run(self) -> None:
        """Write each update, until cancelled."""
        while True:
            await self._has_update.wait()
            self._has_update = trio.Event()
            assert self._members is not None, "an update always has members"
            await trio.to_thread.run_sync(self._write, self._members)

    def _write(self, members: Membership) -> None:
        try:
            write(self._config_file, members, members.by_id[self._server_id])
        except (StorageError, ConfigError, OSError) as error:
            reason = error.__cause__ or error
            # Warn only once, and only if the files now list the wrong members.
            if not (self._has_warned or members.has_same_members(self._named)):
                logger.warning(
                    "%s does not list the committed membership, and cannot be updated (%s). This "
                    "server is not affected, but scripts that read the file see outdated members",
                    self._config_file,
                    reason.strerror if isinstance(reason, OSError) else reason,
                )
                self._has_warned = True


def write(config_file: Path, members: Membership, me: ServerLine) -> None:
    """Write the committed membership. Raises StorageError, ConfigError or OSError, leaving the old zoo.cfg in place.

    Client port settings are removed from zoo.cfg if this server's own line makes them redundant.
    """
    here = config_file.absolute()
    lines_file = here.with_name(f"{here.name}.dynamic.{members.version:x}")
    content = "\n".join(sorted(members.lines())).encode()
    if not file_status.is_file(lines_file) or lines_file.read_bytes() != content:
        replace_file(lines_file, content, like=here)

    before = here.read_bytes()
    text = decoding.decode(before, here)
    given = list(sources.from_properties(text, here))
    gone = {
        _POINTER,
        "peerType",
        *_redundant(me.client, _CLIENT, given),
        *_redundant(me.secure_client, _SECURE_CLIENT, given),
    }
    now = _rewrite_config(text, lines_file, gone, here)
    if now == text:
        return

    if any(MEMBER_KEY.fullmatch(one.key) for one in given):
        replace_file(here.with_name(f"{here.name}.bak"), before, like=here)
    line_end = "\r\n" if "\r\n" in text else "\n"
    replace_file(here.resolve(), now.replace("\n", line_end).encode(errors="surrogateescape"), like=here)
    logger.info("%s now refers to the committed membership in %s", config_file, lines_file.name)


def _redundant(line: ClientAddress | None, keys: tuple[str, str], given: Iterable[RawSetting]) -> Collection[str]:
    """Return the keys that this server's own line makes redundant. `keys` name a port and its address.

    A line without a host means all interfaces. A narrower address setting is kept then, because it restricts access.
    """
    if line is None:
        return ()
    port_key, address_key = keys
    address = settings.BY_NAME[address_key]
    is_narrower = any(settings.find(one.key) is address and one.value != ALL_INTERFACES for one in given)
    return (port_key,) if line.host == ALL_INTERFACES and is_narrower else keys


def _rewrite_config(text: str, lines_file: Path, gone: Collection[str], name: Path) -> str:
    """Return the zoo.cfg text with `lines_file` as its dynamicConfigFile, and without the settings in `gone`."""
    wanted = str(lines_file)
    gone_settings = [settings.BY_NAME[key] for key in gone]
    given = list(sources.from_properties(text, name))
    is_gone = [MEMBER_KEY.fullmatch(one.key) is not None or settings.find(one.key) in gone_settings for one in given]
    if [one.value for one, goes in zip(given, is_gone, strict=True) if goes] == [wanted]:
        return text  # The only line to replace is a dynamicConfigFile that is already correct.

    written = properties.parse(text, str(name))
    kept = properties.without(text, {one.line for one, goes in zip(written, is_gone, strict=True) if goes})
    escaped = wanted.replace("\\", "\\\\")
    now = "\n".join([*kept, f"{_POINTER}={escaped}", ""])

    if wanted not in [one.value for one in sources.from_properties(now, name)]:
        raise ConfigError(
            f"{wanted}: a zoo.cfg cannot name this path; give it one without spaces or special characters"
        )
    return now
