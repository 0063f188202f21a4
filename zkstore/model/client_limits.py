"""An operator's limits on clients, stored as znodes so that all servers receive them and a restart keeps them.

    /zookeeper/limits/NAME      one limit, as JSON: a rate, a refusal, or a request to end a session

A limit counts only if it and its parent have an ACL that only the super user can set, and if it was never changed after
its creation. So no other user can make a limit, even under an Apache leader.
"""

import ipaddress
import json
import re
from collections.abc import Mapping
from enum import StrEnum
from typing import Final, NamedTuple

from zkstore.model import paths
from zkstore.model.escaping import quoted
from zkstore.model.forget_requests import SUPER_ACL
from zkstore.model.integers import hex_text, parse_int, parse_long
from zkstore.model.record import acl_of, data_of, stat_of
from zkstore.model.text_paths import is_within, parent_of
from zkstore.model.tree import Tree

LIMITS: Final = b"/zookeeper/limits"

RATE_MIN: Final = 0.001
RATE_MAX: Final = 10_000_000
_DURATION_S_MAX: Final = 3650 * 86_400
_TARGET_CHARACTERS_MAX: Final = 2_000
_USER_SCHEMES: Final = ("digest", "sasl", "x509")
# Matches text that is meant as a session id, such as "0x1f" or "31". It also matches malformed ids, such as "1f" and
# "0xzz", so that `parse_long` can say what is wrong with them.
_NUMBER: Final = re.compile(r"-?(0[xX]\w*|[0-9][0-9a-fA-F]*)")
# "10.0.0.7:51234" or "[::1]:51234"
_WITH_PORT: Final = re.compile(r"(?P<ipv4>[0-9.]+):[0-9]+|\[(?P<ipv6>.+)\]:[0-9]+")

Network = ipaddress.IPv4Network | ipaddress.IPv6Network


class Action(StrEnum):
    """What a server does to a limit's target."""

    LIMIT = "limit"
    REFUSE = "refuse"
    END = "end"


class Kind(StrEnum):
    """What a target names."""

    SESSION = "session"
    ADDRESS = "address"
    IDENTITY = "identity"
    SUBTREE = "subtree"


class Target(NamedTuple):
    """The clients or znodes that a limit applies to. Equal targets have the same `text`."""

    kind: Kind
    text: str

    def __str__(self) -> str:
        return f"{self.kind} {self.text}"

    def contains(self, other: Target) -> bool:
        """Return whether `other` is this target, or a part of this network or subtree."""
        if self.kind is other.kind is Kind.SUBTREE:
            return is_within(other.text, self.text)
        if self.kind is other.kind is Kind.ADDRESS:
            outer, inner = ipaddress.ip_network(self.text), ipaddress.ip_network(other.text)
            return inner.network_address in outer and inner.prefixlen >= outer.prefixlen
        return self == other


class ClientLimit(NamedTuple):
    """One limit.

    Attributes:
        rate: the requests a second that each server serves, if the action is LIMIT.
        duration_s: how long it lasts, or None if it lasts until it is lifted.
        who: who has made it.
        path, since_ms: its znode and that znode's ctime, once it is stored.
    """

    action: Action
    target: Target
    rate: float | None
    duration_s: int | None
    who: str
    path: bytes = b""
    since_ms: int = 0

    def __str__(self) -> str:
        return f"{self.action} {self.terms}"

    @property
    def terms(self) -> str:
        """The target, the rate and the duration, in words."""
        rate = "" if self.rate is None else f" to {self.rate:.10g} requests a second"
        duration = "" if self.duration_s is None or self.action is Action.END else f" for {self.duration_s} s"
        return f"{self.target}{rate}{duration}"

    @property
    def until_ms(self) -> int | None:
        """When the limit expires, by the wall clock."""
        return None if self.duration_s is None else self.since_ms + 1000 * self.duration_s

    def has_expired(self, time_ms: int) -> bool:
        """Return whether the limit's time is over."""
        return self.until_ms is not None and time_ms >= self.until_ms


# --- parsing --------------------------------------------------------------------------------------


def parse(action: Action, fields: Mapping[str, object], who: str) -> ClientLimit:
    """Make a limit from the fields `target`, `rate` and `duration_s`. Raises ValueError, which says what is wrong."""
    given = fields.get("target")
    if action is Action.END and type(given) is not int and not _NUMBER.fullmatch(str(given)):
        raise ValueError(
            f"a session is named by its id, such as 0x100003a2b4c0007, not by {quoted(given)};"
            " `zkstore top --clients` shows each client's"
        )
    target = parse_target(given, action)
    if action is Action.REFUSE and target.kind is not Kind.ADDRESS:
        raise ValueError(f"only an address or a network can be refused, not the {target}")
    duration = fields.get("duration_s")
    duration_s = None if duration is None else parse_int(duration, "duration_s", 1, _DURATION_S_MAX)
    rate = _parse_rate(fields.get("rate")) if action is Action.LIMIT else None
    return ClientLimit(action, target, rate, duration_s, who)


def _parse_rate(given: object) -> float:
    if isinstance(given, bool) or not isinstance(given, int | float) or not RATE_MIN <= given <= RATE_MAX:
        fault = "is missing" if given is None else f"is {quoted(given)}"
        raise ValueError(f"the rate {fault}; it has to be from {RATE_MIN} to {RATE_MAX:,} requests a second")
    return given


def parse_target(given: object, action: Action = Action.LIMIT) -> Target:
    """Parse a session id, an address or network, SCHEME:USER, or a path. Raises ValueError."""
    if type(given) is int or (isinstance(given, str) and _NUMBER.fullmatch(given)):
        return Target(Kind.SESSION, hex_text(parse_long(given)))
    if isinstance(given, str) and len(given) <= _TARGET_CHARACTERS_MAX:
        if given.startswith("/"):
            return _parse_subtree(given)
        scheme, _, name = given.partition(":")
        if scheme in _USER_SCHEMES and name and name.isprintable():
            if scheme == "digest":  # A hash or password is not part of the user's name, and must not be stored.
                name = name.partition(":")[0]
            return Target(Kind.IDENTITY, f"{scheme}:{name}")
        network = network_of(name if scheme == "ip" else given)
        if network is not None:
            return Target(Kind.ADDRESS, str(network.network_address if network.num_addresses == 1 else network))
        if match := _WITH_PORT.fullmatch(given):
            host = match["ipv4"] or match["ipv6"]
            if network_of(host) is not None:
                raise ValueError(f"a client's port changes with each connection; name {host} alone")
    fault = "the target is missing" if given is None else f"{quoted(given)} is no target"
    if action is Action.REFUSE:
        raise ValueError(f"{fault}; name an IP address (10.0.0.7) or a network (10.0.0.0/24), not a host name")
    raise ValueError(
        f"{fault}; name a session (0x100003a2b4c0007), an address (10.0.0.7, 10.0.0.0/24), an identity (digest:bob) or"
        " a subtree (/app)"
    )


def _parse_subtree(text: str) -> Target:
    text = text.rstrip("/") or "/"
    if flaw := paths.invalid_reason(text.encode("utf-8", "surrogatepass")):
        raise ValueError(f"{quoted(text)} is no path: {flaw}")
    if "*" in text:
        top = parent_of(text.partition("*")[0])
        raise ValueError(f"a limit takes no pattern; name the subtree {top}, or one below it")
    return Target(Kind.SUBTREE, text)


def network_of(text: str) -> Network | None:
    """Parse an address or a network, or return None. An IPv4 address that is mapped into IPv6 becomes plain IPv4."""
    try:
        # Drop an IPv6 zone, such as the %eth0 in fe80::1%eth0/64.
        network = ipaddress.ip_network(re.sub("%[^/]*", "", text), strict=False)
    except ValueError:
        return None
    if isinstance(network, ipaddress.IPv6Network) and (mapped := network.network_address.ipv4_mapped) is not None:
        return ipaddress.IPv4Network((mapped, network.prefixlen - 96))  # 96 bits precede the IPv4 address.
    return network


# --- as znodes ------------------------------------------------------------------------------------


def encode(limit: ClientLimit) -> bytes:
    """Encode a limit as its znode's data."""
    action, target, rate, duration_s, who, *_ = limit
    fields = {"action": action, "target": target.text, "rate": rate, "duration_s": duration_s, "who": who}
    return json.dumps(fields).encode()


def decode(path: bytes, record: bytes) -> ClientLimit:
    """Decode a znode, ignoring fields from later versions. Raises ValueError unless it is a valid limit."""
    stat = stat_of(record)
    if acl_of(record) != SUPER_ACL:
        raise ValueError("super has not made it")
    if stat.version or stat.aversion:
        raise ValueError("it was changed after its creation")
    try:
        fields = json.loads(data_of(record) or b"")
    except ValueError, RecursionError:
        fields = None
    if not isinstance(fields, dict):
        raise ValueError("its data is no JSON object")
    if fields.get("action") not in list(Action):
        raise ValueError(f"this release has no action {quoted(fields.get('action'))}")
    limit = parse(Action(fields["action"]), fields, str(fields.get("who")))
    return limit._replace(path=path, since_ms=stat.ctime_ms)


def is_protected(tree: Tree) -> bool:
    """Return whether the limits' parent exists, and lets only the super user add and delete them."""
    return LIMITS in tree.records and tree.acl(LIMITS) == SUPER_ACL


def stored_paths(tree: Tree) -> list[bytes]:
    """Return the znodes that may be limits."""
    return list(tree.children.get(LIMITS, ())) if is_protected(tree) else []
