"""The shell's `config` and `reconfig` commands, which show and change the ensemble's membership."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from zkstore.cli.shell import formatting
from zkstore.cli.shell.formatting import CommandResult
from zkstore.cli.shell.shell import Shell
from zkstore.cli.shell.syntax import Command, CommandLine, UsageError
from zkstore.errors import ConfigError
lazy from zkstore.common import decoding
lazy from zkstore.server.config import properties

_RECONFIG_USAGE: Final = (
    "[-s] [-v version] [[-file path] | [-members serverID=host:port1:port2;port3[,...]*]] | "
    "[-add serverId=host:port1:port2;port3[,...]]* [-remove serverId[,...]*]"
)
_ANY_HOST: Final = ("", "0.0.0.0", "[::]", "[0:0:0:0:0:0:0:0]")
_MEMBER: Final = re.compile(r"[^;]+:\d+:\d+[^;]*(;.*)?")
"""Matches the value of a server line, such as `zk1:2888:3888:participant;2181`. The server does the full check."""


async def _config(shell: Shell, line: CommandLine) -> CommandResult:
    data, stat = await shell.client.get_config(watch=shell.watch if "-w" in line.flags else None)
    config = (data or b"").decode("utf-8", "replace")
    shown = _client_config(config) if "-c" in line.flags else config
    if "-s" in line.flags:
        shown += "\n" + formatting.stat_block(stat)
    return CommandResult(shown, {"config": config, "stat": formatting.stat_value(stat)})


def _client_config(config: str) -> str:
    """Return the version and the client connect string, as in `100000000 host:port,host:port`."""
    version = ""
    addresses = []
    for line in config.splitlines():
        name, _, value = line.partition("=")
        if name == "version":
            version = value
        elif name.startswith("server.") and ";" in value:
            server, *clients = value.split(";")  # The second client address is for TLS, and may be the only one.
            host, _, port = next(filter(None, clients), "").rpartition(":")
            if host in _ANY_HOST:  # Use the host of the server's quorum address instead.
                host = server.partition("]")[0] + "]" if server.startswith("[") else server.partition(":")[0]
            addresses.append(f"{host}:{port}")
    return f"{version} {','.join(addresses)}"


async def _reconfig(shell: Shell, line: CommandLine) -> CommandResult:
    values = line.values
    whole = values.keys() & {"-file", "-members"}
    steps = values.keys() & {"-add", "-remove"}
    if not whole and not steps:
        raise UsageError(f"reconfig {_RECONFIG_USAGE}")
    version = _version(values["-v"]) if "-v" in values else -1
    if whole and steps:
        raise UsageError(
            "Can't use -file or -members together with -add or -remove (mixing incremental and non-incremental modes "
            "is not allowed)"
        )
    if len(whole) == 2:
        raise UsageError("Can't use -file and -members together (conflicting non-incremental modes)")

    joining, leaving, members = (
        values[option].lower() if option in values else None for option in ("-add", "-remove", "-members")
    )
    if "-file" in values:
        members = _members(Path(values["-file"]))
    data, stat = await shell.client.reconfigure(joining=joining, leaving=leaving, members=members, from_version=version)
    config = (data or b"").decode("utf-8", "replace")
    shown = f"Committed new configuration:\n{config}"
    if "-s" in line.flags:
        shown += "\n" + formatting.stat_block(stat)
    return CommandResult(shown, {"config": config, "stat": formatting.stat_value(stat)})


def _version(word: str) -> int:
    """Parse a hexadecimal number that fits in a Java long: up to 15 digits, or 16 of which the first is at most 7."""
    if re.fullmatch(r"-?0*([0-7]?[0-9a-fA-F]{1,15})", word) is None:
        raise UsageError("-v must be followed by a long (configuration version)")
    return int(word, 16)


def _members(path: Path) -> str:
    """Read a membership file and return its lines, except `version`, which does not apply to the new membership."""
    try:
        given = properties.parse(decoding.read(path), str(path))
    except (OSError, ConfigError) as error:
        raise UsageError(f"Error processing {path}: {error}") from None
    members = [(key, value) for key, value, _ in given if key != "version"]
    for key, value in members:
        if not decoding.is_valid(key + value):
            raise UsageError(f"Error processing {path}: it is not UTF-8; save the file as UTF-8 text")
        if key.startswith("server.") and _MEMBER.fullmatch(value) is None:
            raise UsageError(f"Error processing {path}: {key}={value} does not have the form host:port:port;port")
    if not any(key.startswith("server.") for key, _ in members):
        raise UsageError(
            f"Error processing {path}: it names no server; give lines such as server.1=host:2888:3888;2181"
        )
    return "\n".join(f"{key}={value}" for key, value in members)


COMMANDS = (
    Command("config", "[-c] [-w] [-s]", _config, flags=("-c", "-w", "-s")),
    Command(
        "reconfig",
        _RECONFIG_USAGE,
        _reconfig,
        flags=("-s",),
        value_options=("-v", "-file", "-members"),
        list_options=("-add", "-remove"),
    ),
)
