"""Reads the membership lines `server.N`, `group.N` and `weight.N`, and finds this server among them.

    server.N = host:peerPort:electionPort[:role][|...][;[[clientHost:]clientPort][;[secureHost:]securePort]]

The lines are in a zoo.cfg, in a variable, or in a separate file (dynamicConfigFile). They are never merged across
sources, since that would mix two different ensembles. The client part of a server's own line says where it listens.
`consensus.membership` has the grammar.
"""

import os
import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path
from typing import Any, Final, NamedTuple

from zkstore.common import file_status
from zkstore.consensus import membership, wildcard_hosts
from zkstore.consensus.membership import Membership, ServerLine
from zkstore.errors import ConfigError
from zkstore.net.listeners import ALL_INTERFACES
from zkstore.server.config import observed_ensemble, settings, sources, unsupported_settings, value_parsers
from zkstore.server.config.config import DEFAULT_DATA_DIR
from zkstore.server.config.myid import find_server_id, my_id_file
from zkstore.server.config.observed_ensemble import ObservedVoter
from zkstore.server.config.precedence import SettingsSource
from zkstore.server.config.sources import RawSetting
from zkstore.server.config.validation import parse_values

# Misspelt keys, such as "server.one" and "group_1".
_NUMBERLESS_KEY: Final = r"(server|group|weight)\..*"
_DOTLESS_KEY: Final = r"(?i)(group|weight)[ _-]?([0-9]+)"
# The whole value of a server line, such as "zk1:2888:3888;2181".
_SERVER: Final = r"[^\s:]+:[0-9]+:[0-9]+(?:[:;|].*)?"
# One "zk1:2888:3888" in a value that may list several.
_SERVERS: Final = r"[^\s:,;|]+:[0-9]+:[0-9]+"
_EVERYWHERE: Final = (ip_address("0.0.0.0"), ip_address("::"))
_CLIENT_KEYS: Final = (("clientPortAddress", "clientPort"), ("secureClientPortAddress", "secureClientPort"))


class MemberLines(NamedTuple):
    """The membership lines from one source. `where` names the source in messages about all of them."""

    given: list[RawSetting]
    where: str

    @property
    def servers(self) -> list[RawSetting]:
        """The server.N lines, without groups and weights."""
        return [given for given in self.given if given.key.startswith("server.")]

    def of(self, server_id: int) -> RawSetting:
        """Return the line of one server, which must exist."""
        return next(given for given in self.servers if _number(given) == server_id)


def is_member_line(key: str) -> bool:
    """Whether `key` is server.N, group.N or weight.N."""
    return sources.MEMBER_KEY.fullmatch(key) is not None


def from_source(source: Iterable[RawSetting], where: str) -> MemberLines | None:
    """Return a source's membership lines, or None if it has no server. Raises ConfigError for a misspelt line."""
    lines = MemberLines([], where)
    for given in source:
        if is_member_line(given.key):
            if variable := value_parsers.find_placeholder(given.value):
                raise ConfigError(f"{given.label}={given.value}: {variable} is not replaced here; write its value")
            lines.given.append(given)
        elif re.fullmatch(_NUMBERLESS_KEY, given.key):
            kind = given.key.partition(".")[0]
            raise ConfigError(f"{given.label}: a number must follow '{kind}.', as in {kind}.1")
        elif meant := _intended_key(given):
            raise ConfigError(f"{given.label}: no setting has this name; did you mean {meant}?")
    return lines if lines.servers else None


def _intended_key(given: RawSetting) -> str:
    """Return the key that a misspelt membership line should have, or "" for any other line.

    If such a line were ignored like other unknown settings, each member would run standalone.
    """
    if settings.find(given.key.removeprefix("zookeeper.")) or unsupported_settings.find(given.key):
        return ""
    if dotless := re.fullmatch(_DOTLESS_KEY, given.key):
        return f"{dotless[1].lower()}.{dotless[2]}"
    if len(re.findall(_SERVERS, given.value)) > 1:
        return "server.1, server.2 and so on, with a line for each"
    number = re.search(r"[0-9]+", given.key)
    return f"server.{number[0]}" if number and re.fullmatch(_SERVER, given.value) else ""


def dynamic_config_setting(source: Iterable[RawSetting]) -> RawSetting | None:
    """Return the last dynamicConfigFile setting of `source`, if any."""
    setting = settings.BY_NAME["dynamicConfigFile"]
    return next((given for given in reversed(list(source)) if settings.find(given.key) is setting), None)


def from_file(named: RawSetting) -> MemberLines:
    """Read the membership lines from the dynamicConfigFile. Raises ConfigError.

    The membership's version, in the file's name or content, is ignored: a new data directory starts at version 0, and
    later versions come from its log. When a server writes this file, it puts 0.0.0.0 where no client address was given.
    That address is dropped here, so that it does not conflict with clientPortAddress.
    """
    try:
        path = value_parsers.path(named.value, "the path of a file")
    except ValueError as error:
        raise ConfigError(f"{named.label}={named.value}: give {error}") from None
    if not sources.may_exist(path):
        raise ConfigError(
            f"{named.label}={path}: no such file (from {Path.cwd()}); name the file that holds the server.N lines, or"
            " write them here"
        )

    source = [
        given._replace(value=given.value.replace(f";{ALL_INTERFACES}:", ";")) for given in sources.from_file(path)
    ]
    for given in source:
        if not is_member_line(given.key) and given.key != "version":
            raise ConfigError(f"{given.label}: only server.N, group.N and weight.N belong in a dynamicConfigFile")

    lines = from_source(source, str(path))
    if lines is None:
        raise ConfigError(f"{named.label}: {path} names no server; write the server.N lines into it")
    return lines


def read(lines: MemberLines) -> Membership:
    """Parse the lines into a membership. Raises ConfigError, which names the invalid line."""
    labelled = ((given.label, f"{given.key}={given.value}") for given in lines.given)
    members = membership.parse_labelled(labelled, lines.where)
    labels = {server_id: lines.of(server_id).label for server_id in members.by_id}
    membership.checked(wildcard_hosts.on_one_machine(members), lines.where, labels)
    return members


def only_server(lines: MemberLines) -> int:
    """Return the id of the only server. Raises ConfigError if it is an observer, which cannot run standalone."""
    [line] = lines.servers
    member = membership.parse_member(_number(line), line.value, line.label)
    if not member.is_voter:
        raise ConfigError(
            f"{line.label}={line.value}: a standalone server must be a participant; remove the role, or add the "
            "lines of the servers that it is to observe"
        )
    return member.server_id


def client_settings(line: RawSetting) -> list[RawSetting]:
    """Convert the client addresses of a valid server.N line into ordinary settings."""
    stated = []
    parts = line.value.split(";")[1:]
    for part, (host_key, port_key) in zip(parts, _CLIENT_KEYS, strict=False):
        host, colon, port = part.strip().rpartition(":")
        if host and colon:
            stated.append(RawSetting(host_key, host, f"{line.label}, {host_key}"))
        if port:
            stated.append(RawSetting(port_key, port, f"{line.label}, {port_key}"))
    return stated


def _number(line: RawSetting) -> int:
    return int(line.key.partition(".")[2])


# --- which of the servers this one is ------------------------------------------------------------


class EnsemblePosition(NamedTuple):
    """The ensemble that this server belongs to, and its id there.

    `where` is the location of the membership lines, and `source` is the source that contains them or names their file.
    `followed` lists the Apache voters that this server follows until its own ensemble takes over.
    """

    membership: Membership
    server_id: int
    where: str
    source: str
    followed: Sequence[ObservedVoter] = ()


type IsSurvivor = Callable[[Path, Path | None, ServerLine], bool]
"""Takes dataDir, dataLogDir and the only server line. Returns whether that server is what is left of an ensemble."""


def take_member_lines(
    ranked: list[SettingsSource], warnings: list[str], is_survivor: IsSurvivor
) -> EnsemblePosition | None:
    """Remove the membership lines from all sources and evaluate them. Return None for a standalone server.

    The client addresses from this server's own line are added to the same source as ordinary settings.
    """
    lines, rank = _member_lines(ranked, warnings)
    for source in ranked:
        source.given[:] = [given for given in source.given if not is_member_line(given.key)]

    winners = _winners(ranked, ("data_dir", "data_log_dir", "my_id", "standalone_enabled", "observe"))
    values = parse_values(winners, [])
    if "observe" in values and not _names_successor(lines, values):
        return _observer_position(winners, values, lines, warnings)
    if lines is None:
        file = my_id_file(values.get("data_dir", DEFAULT_DATA_DIR))
        if os.path.isfile(file):  # noqa: PTH113
            warnings.append(
                f"{file} gives this server a number, but no server.N line names an ensemble, so it runs standalone. If"
                " it is to be a member, start it with its zoo.cfg"
            )
        return None

    _take_id_as_images_do(lines, winners, values, warnings)
    place: EnsemblePosition | None = None
    may_be_standalone = len(lines.servers) == 1 and values.get("standalone_enabled", True)
    if may_be_standalone and not _stays_member(lines, values, is_survivor):
        server_id = only_server(lines)
    else:
        members = read(lines)
        id_label = winners["my_id"].label if "my_id" in winners else ""
        server_id = find_server_id(values.get("data_dir", DEFAULT_DATA_DIR), values.get("my_id"), id_label)
        if server_id not in members.by_id:
            ids = ", ".join(map(str, sorted(members.by_id)))
            who = id_label or my_id_file(values.get("data_dir", DEFAULT_DATA_DIR))
            raise ConfigError(
                f"{lines.where}: there is no server.{server_id}, but {who} gives that number; there are {ids}"
            )
        place = EnsemblePosition(members, server_id, lines.where, ranked[rank].where, values.get("observe", ()))

    _add_client_settings(lines.of(server_id), ranked[rank])
    return place


def _add_client_settings(own: RawSetting, source: SettingsSource) -> None:
    """Add the client addresses in this server's line to `source`. Raises ConfigError if the source contradicts them."""
    for given in client_settings(own):
        setting = settings.BY_NAME[given.key]
        stated = next((each for each in reversed(source.given) if settings.find(each.key) is setting), None)
        if stated is not None and _comparable(stated.value) not in (_comparable(given.value), *_EVERYWHERE):
            raise ConfigError(
                f"{stated.label}={stated.value}: {own.label} says {given.value}; write the one that you mean in both"
            )
        source.given.append(given)


def _stays_member(lines: MemberLines, values: Mapping[str, Any], is_survivor: IsSurvivor) -> bool:
    """Whether a single server line means an ensemble of one, instead of a standalone server.

    The last server of an ensemble stays a member, so that the lost servers can find it if they return.
    """
    data_dir = values.get("data_dir", DEFAULT_DATA_DIR)
    with suppress(ConfigError):
        line = read(lines).by_id.get(find_server_id(data_dir, values.get("my_id"), ""))
        return line is not None and is_survivor(data_dir, values.get("data_log_dir"), line)
    return False


def _comparable(text: str) -> str | IPv4Address | IPv6Address:
    """Normalize a port or a host for comparison, since an IPv6 address can be written in many ways."""
    try:
        return ip_address(text.strip("[]"))
    except ValueError:
        return text


def _names_successor(lines: MemberLines | None, values: Mapping[str, Any]) -> bool:
    """Whether the lines describe an ensemble that will take over from the observed one, and this server has an id.

    Raises ConfigError.
    """
    if lines is None or len(lines.servers) == 1:
        return False
    data_dir = values.get("data_dir", DEFAULT_DATA_DIR)
    is_known = "my_id" in values or file_status.exists(my_id_file(data_dir))
    return is_known and observed_ensemble.is_successor(values["observe"], read(lines))


def _observer_position(
    winners: Mapping[str, RawSetting], values: Mapping[str, Any], lines: MemberLines | None, warnings: list[str]
) -> EnsemblePosition:
    """Return the position of a server that only observes an Apache ensemble. Its server.N lines are ignored."""
    where = winners["observe"].label
    if lines is not None:
        warnings.append(
            f"{lines.where}: {where} names the ensemble to observe, so its server lines do not count. To prepare a"
            " takeover, name the new servers in the server.N lines, and give this server its number (myid)"
        )
    warnings += [f"{where}: {text}" for text in observed_ensemble.voter_warnings(values["observe"])]
    id_label = winners["my_id"].label if "my_id" in winners else ""
    server_id = observed_ensemble.own_id(values.get("data_dir", DEFAULT_DATA_DIR), values, id_label)
    return EnsemblePosition(observed_ensemble.membership(values["observe"], server_id), server_id, where, "")


def _take_id_as_images_do(
    lines: MemberLines, winners: dict[str, RawSetting], values: dict[str, Any], warnings: list[str]
) -> None:
    """Choose the server id as ZooKeeper's container images do: the file `myid` first, then ZOO_MY_ID, then 1."""
    given = winners.get("my_id")
    file = my_id_file(values.get("data_dir", DEFAULT_DATA_DIR))
    if given is None and lines.where == "ZOO_SERVERS" and not file_status.exists(file):
        if len(lines.servers) > 1:
            warnings.append(
                f"ZOO_SERVERS: this is server 1, as in the image: neither ZOO_MY_ID nor {file} gives a number"
            )
        values["my_id"] = 1

    if given is None or not given.label.startswith("ZOO_") or not file_status.is_file(file):
        return
    if find_server_id(file.parent, None, "") != values["my_id"]:
        warnings.append(f"{given.label}={given.value}: {file} overrides it with another number")
    del winners["my_id"], values["my_id"]  # The file alone gives the id.


def _member_lines(ranked: Sequence[SettingsSource], warnings: list[str]) -> tuple[MemberLines | None, int]:
    """Return the membership lines of the highest-ranking source that has any, and its rank."""
    highest: MemberLines | None = None
    highest_rank = 0
    dynamic_file: RawSetting | None = None
    dynamic_rank = 0
    for rank, source in enumerate(ranked):
        lines = from_source(source.given, source.where)
        if lines is not None:
            if highest is not None and source.warns_on_override:
                warnings.append(f"{highest.where}: {lines.where} names servers too, and overrides these")
            highest = lines
            highest_rank = rank
        if (named := dynamic_config_setting(source.given)) is not None:
            dynamic_file = named
            dynamic_rank = rank

    if dynamic_file is None:
        return highest, highest_rank
    if highest is not None and highest_rank < dynamic_rank and ranked[dynamic_rank].warns_on_override:
        warnings.append(f"{highest.where}: {dynamic_file.label} names servers too, and overrides these")
    elif highest is not None:
        raise ConfigError(
            f"{highest.servers[0].label}: {dynamic_file.label} names a file of such lines; write this one into"
            f" {dynamic_file.value}, or leave one of the two out"
        )
    return from_file(dynamic_file), dynamic_rank


def _winners(ranked: Iterable[SettingsSource], fields: Collection[str]) -> dict[str, RawSetting]:
    """Return the highest-ranking setting for each of `fields`. These are needed before the other fields are parsed."""
    return {
        setting.field: given
        for source in ranked
        for given in source.given
        if (setting := settings.find(given.key)) is not None and setting.field in fields
    }
