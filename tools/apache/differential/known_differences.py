"""The deliberate differences from Apache ZooKeeper 3.8.0, and how the tester handles each one.

Any difference that is not in this table is a bug in zkstore. A rule either masks part of both servers' replies, or
names requests that scripts never send.
"""

import re
from collections.abc import Callable, Sequence
from typing import NamedTuple

from tools.apache.differences import DIFFERENCES
from tools.apache.differential.lockstep import Log
from tools.apache.differential.replies import CLOSED, Bytes, Seen, SeenEvent, SeenReply, results_of
from tools.apache.differential.script import SendRequest, Step
from tools.apache.differential.values import CREDENTIALS
from zkstore.errors import MarshallingError, NoAuthError, NoWatcherError
from zkstore.model.watches import WatchKind
from zkstore.protocol.multi import MultiResponse, Result
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import RemoveWatchesRequest
from zkstore.protocol.responses import AclResponse, CreatedResponse, PathResponse

GUARDED = b"/g"
"""Only znodes whose names start with this may have an ACL that denies reading."""

_ABOVE_GUARDED = (b"/", b"~")  # the ancestors of the only guarded znode that gets children
_KINDS_SINCE_39 = frozenset({WatchKind.PERSISTENT, WatchKind.PERSISTENT_RECURSIVE})

_LOGINS = (Opcode.AUTH, Opcode.SASL)
_BARE_PASSWORDS = [f"{each.decode()}:x" for each in CREDENTIALS if b":" not in each]  # as Apache's getACL shows them
_NOT_ASCII = re.compile(rb"[\x80-\xff]+")

Masking = Callable[[Seen, SendRequest | None], Seen | None]
"""Maps an observation and its request, if any, to the value to compare. None means that it is ignored."""


class DeliberateDifference(NamedTuple):
    """How the tester handles one of the manual's `DIFFERENCES`. `mask` is None if scripts avoid the difference."""

    name: str
    handling: str
    mask: Masking | None = None

    @property
    def what(self) -> str:
        """The description of the difference."""
        return DIFFERENCES[self.name].what

    @property
    def why(self) -> str:
        """The reason for the difference."""
        return DIFFERENCES[self.name].why


def _without_event_zxid(seen: Seen, request: SendRequest | None) -> Seen:
    return seen._replace(zxid="") if isinstance(seen, SeenEvent) else seen


def _without_guarded_watches(seen: Seen, request: SendRequest | None) -> Seen | None:
    if isinstance(seen, SeenEvent) and GUARDED in (seen.path or b""):
        return None
    if not isinstance(seen, SeenReply) or request is None or GUARDED not in _path_of(request):
        return seen
    if seen.opcode == Opcode.EXISTS and seen.code in (0, NoAuthError.code):
        return seen._replace(code=0, body=None)
    if seen.opcode in (Opcode.CHECK_WATCHES, Opcode.REMOVE_WATCHES) and seen.code in (0, NoWatcherError.code):
        return seen._replace(code=0)
    return seen


def _without_counts(seen: Seen, request: SendRequest | None) -> Seen:
    if isinstance(seen, SeenReply) and seen.opcode == Opcode.GET_ALL_CHILDREN_NUMBER and request is not None:
        return seen._replace(body=None) if _path_of(request) in _ABOVE_GUARDED else seen
    return seen


def _without_new_watch_kinds(seen: Seen, request: SendRequest | None) -> Seen:
    if isinstance(seen, SeenReply) and request is not None and isinstance(request.body, RemoveWatchesRequest):
        known = (0, NoWatcherError.code, MarshallingError.code)
        if request.body.type in _KINDS_SINCE_39 and seen.code in known:
            return seen._replace(code=0)
    return seen


def _without_others_watches(seen: Seen, request: SendRequest | None) -> Seen:
    if isinstance(seen, SeenReply) and seen.opcode == Opcode.CHECK_WATCHES and seen.code in (0, NoWatcherError.code):
        return seen._replace(code=0)
    return seen


def _without_failed_body(seen: Seen, request: SendRequest | None) -> Seen:
    return seen._replace(body=None) if isinstance(seen, SeenReply) and seen.code else seen


def _with_old_created_results(seen: Seen, request: SendRequest | None) -> Seen:
    if not isinstance(seen, SeenReply) or not results_of(seen):
        return seen
    results = [
        Result(Opcode.CREATE, 0, PathResponse(result.response.path))
        if isinstance(result.response, CreatedResponse)
        else result
        for result in results_of(seen)
    ]
    return seen._replace(body=MultiResponse(tuple(results)))


def _without_bare_passwords(seen: Seen, request: SendRequest | None) -> Seen:
    if not isinstance(seen, SeenReply) or not isinstance(seen.body, AclResponse):
        return seen
    acl = tuple(
        (perms, scheme, "(no user):x" if acl_id in _BARE_PASSWORDS else acl_id)
        for perms, scheme, acl_id in seen.body.acl or ()
    )
    return seen._replace(body=seen.body._replace(acl=acl))


def _with_sorted_acls(seen: Seen, request: SendRequest | None) -> Seen:
    if isinstance(seen, SeenReply) and isinstance(seen.body, AclResponse):
        return seen._replace(body=seen.body._replace(acl=tuple(sorted(seen.body.acl or (), key=repr))))
    return seen


def _with_plain_paths(seen: Seen, request: SendRequest | None) -> Seen:
    if isinstance(seen, SeenEvent):
        return seen._replace(path=_plain(seen.path))
    if isinstance(seen, SeenReply) and isinstance(seen.body, PathResponse):
        return seen._replace(body=PathResponse(_plain(seen.body.path)))
    return seen


def _plain(path: bytes | None) -> bytes | None:
    """Replace each run of non-ASCII bytes with "?" if the path has characters that znode paths do not allow."""
    text = (path or b"").decode("utf-8", "replace")
    return path if all(char < "\ufffd" for char in text) else _NOT_ASCII.sub(b"?", path or b"")


def _path_of(request: SendRequest) -> bytes:
    return getattr(request.body, "path", b"") or b""


DELIBERATE: tuple[DeliberateDifference, ...] = (
    DeliberateDifference("event zxid", "not compared", _without_event_zxid),
    DeliberateDifference(
        "exists needs read",
        "for names that begin with g, the only ones with restricted reads: exists may return 0 or -102, and neither"
        " events nor the existence of watches are compared",
        _without_guarded_watches,
    ),
    DeliberateDifference(
        "withheld events", "as for exists: events and watches of names that begin with g are not compared"
    ),
    DeliberateDifference(
        "closed znodes counted", "the number is not compared above the guarded parent", _without_counts
    ),
    DeliberateDifference(
        "kinds of watches",
        "0, -121 and -5 count as equal; removeWatches is not sent with them",
        _without_new_watch_kinds,
    ),
    DeliberateDifference("stats in a multi", "the Stat is not compared", _with_old_created_results),
    DeliberateDifference("odd paths", "non-ASCII characters in such a path are not compared", _with_plain_paths),
    DeliberateDifference("unknown opcodes", "the tester hangs up after the reply"),
    DeliberateDifference("watch modes", "each connection uses one mode per path"),
    DeliberateDifference("closed opcodes", "not sent"),
    DeliberateDifference("multi flags", "not sent"),
    DeliberateDifference("pipelined setACL", "nothing is pipelined after a setACL"),
    DeliberateDifference("wrong passwords", "the connection that has the session is closed first"),
    DeliberateDifference("others' watches", "0 and -121 count as equal", _without_others_watches),
    DeliberateDifference("one-shot watches", "not sent where there may be persistent watches"),
    DeliberateDifference("failed bodies", "not compared", _without_failed_body),
    DeliberateDifference("ephemeral containers", "not sent"),
    DeliberateDifference("endless ttl", "not sent"),
    DeliberateDifference("the empty path counted", "not sent"),
    DeliberateDifference("paths without a slash", "not sent"),
    DeliberateDifference("null in a multi", "not sent"),
    DeliberateDifference(
        "order of ephemerals", "the order of the events is not compared in a step that closes a session"
    ),
    DeliberateDifference("logins without a user", "the name is not compared", _without_bare_passwords),
    DeliberateDifference(
        "order of identities", "the entries of getACL are compared without their order", _with_sorted_acls
    ),
    DeliberateDifference("order of children", "the names are compared without their order"),
    DeliberateDifference("odd quotas", "not sent"),
    DeliberateDifference("watches at the empty path", "not sent"),
    DeliberateDifference("odd reconfigs", "not sent"),
    DeliberateDifference("IPv6 in ACLs", "not sent"),
    DeliberateDifference("super in ACLs", "not sent"),
    DeliberateDifference("roles", "not sent"),
    DeliberateDifference("long ACLs", "not sent"),
    DeliberateDifference("long queues", "no script is that long"),
    DeliberateDifference("declined sasl", "each connection sends at most one SASL request"),
    DeliberateDifference(
        "early pings",
        "in a burst, the position of replies to ping, auth and sasl is not compared, nor is a ping's zxid",
    ),
)


def masked(log: Log, steps: Sequence[Step]) -> Log:
    """Return one server's log of one step, with the known differences masked."""
    requests = {step.xid: step for step in steps if isinstance(step, SendRequest)}
    return {label: _masked_link(seen, requests if label == steps[0].link else {}, steps) for label, seen in log.items()}


def _masked_link(log: Sequence[Seen], requests: dict[int, SendRequest], steps: Sequence[Step]) -> list[Seen]:
    kept = []
    for seen in log:
        request = requests.get(seen.xid) if isinstance(seen, SeenReply) else None
        result: Seen | None = seen
        for rule in DELIBERATE:
            if rule.mask is not None and result is not None:
                result = rule.mask(result, request)
        if result is not None:
            kept.append(result)
    if requests and any(isinstance(step, SendRequest) and step.hangs_up for step in steps):
        kept = [seen for seen in kept if seen != CLOSED]
    if any(isinstance(step, SendRequest) and step.opcode == Opcode.CLOSE_SESSION for step in steps):
        events = sorted(repr(seen) for seen in kept if isinstance(seen, SeenEvent))
        kept = [*(seen for seen in kept if not isinstance(seen, SeenEvent)), *map(Bytes, events)]
    return _out_of_band_last(kept) if len(steps) > 1 else kept


def _out_of_band_last(log: list[Seen]) -> list[Seen]:
    """Move replies to pings and logins to the end. They may overtake other replies, so their position is ignored."""
    pings = [seen._replace(zxid="") for seen in log if isinstance(seen, SeenReply) and seen.opcode == Opcode.PING]
    logins = [seen for seen in log if isinstance(seen, SeenReply) and seen.opcode in _LOGINS]
    others = [seen for seen in log if not isinstance(seen, SeenReply) or seen.opcode not in (Opcode.PING, *_LOGINS)]
    return [*others, *pings, *logins]
