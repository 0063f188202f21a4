"""Requests to erase a znode's history (the `forget` command), stored as znodes so that all servers receive them.

    /zookeeper/forgotten/NAME       a request: the path to erase, and the requester
    /zookeeper/forgotten/NAME/ID    the report of server ID that it has carried out the request

A request thus also reaches servers that are offline, and the log records who made it and when. Only the super user can
set the ACL that marks a znode as a request. Every server erases the same versions: those that were already superseded
at the request's zxid.
"""

import json
from typing import Any, Final, NamedTuple

from zkstore.model import record as records_
from zkstore.model.acl import ALL, Acl
from zkstore.model.forgetting import SCRATCH, ForgetTarget
from zkstore.model.paths import join, name_of
from zkstore.model.tree import Tree

FORGOTTEN: Final = b"/zookeeper/forgotten"

SUPER_ACL: Final = (Acl(ALL, "super", ""),)


class ForgetRequest(NamedTuple):
    """The znodes whose history is to be erased, a description of the requester, and the time of the request.

    Versions superseded by `zxid`, the request's own txn, are erased. A request that is carried out on a stopped
    server's files has zxid 0, and erases as much as possible.
    """

    wanted: ForgetTarget
    who: str
    time_ms: int
    zxid: int = 0
    name: str = ""


class ForgetReport(NamedTuple):
    """One server's result of a request.

    Attributes:
        versions: How many versions were erased.
        was_there: Whether the znode appears anywhere in the server's history.
        still_there: The znodes whose current data equals an erased version.
        copies: Damaged snapshots, and other directories that mention the znode. They were left unchanged.
        is_alone: Whether the server is standalone, so that no other server will report.
    """

    versions: int = 0
    was_there: bool = True
    still_there: tuple[str, ...] = ()
    copies: tuple[str, ...] = ()
    is_alone: bool = False


def path_of(name: str) -> bytes:
    """Return the path of a request's znode."""
    return join(FORGOTTEN, name.encode())


def scratch_of(name: str) -> bytes:
    """Return the path of a request's scratch znode.

    That znode's random data is erased along with the target, so that nobody can test a guess at the erased data against
    the log's CRCs (`storage.rechaining`).
    """
    return SCRATCH + name.encode()


def encode(wanted: ForgetTarget, who: str) -> bytes:
    """Encode a request as its znode's data."""
    value = {"path": wanted.path.decode(), "with_subtree": wanted.with_subtree, "who": who}
    return json.dumps(value, ensure_ascii=False).encode()


def encode_report(report: ForgetReport) -> bytes:
    """Encode a report as its znode's data."""
    return json.dumps(report._asdict(), ensure_ascii=False).encode("utf-8", "replace")


def decode_report(data: bytes | None) -> ForgetReport:
    """Decode a report, ignoring fields from later versions. Raises ValueError if it is malformed."""
    value = _object(data)
    report = ForgetReport(**{name: value[name] for name in ForgetReport._fields if name in value})
    return report._replace(still_there=tuple(report.still_there), copies=tuple(report.copies))


def find_requests(tree: Tree, after_zxid: int = 0) -> list[ForgetRequest]:
    """Return the requests created after `after_zxid`, oldest first."""
    requests = []
    for path in tree.children.get(FORGOTTEN, ()):
        record = tree.records[path]
        stat = records_.stat_of(record)
        if stat.czxid <= after_zxid or tree.acl(path) != SUPER_ACL:
            continue
        try:
            value = _object(records_.data_of(record))
            wanted = ForgetTarget(str(value["path"]).encode(), bool(value["with_subtree"]))
            name = name_of(path).decode()
            requests.append(ForgetRequest(wanted, str(value["who"]), stat.ctime_ms, stat.czxid, name))
        except ValueError, LookupError, RecursionError:
            continue  # written by hand or by a later version
    return sorted(requests, key=lambda request: request.zxid)


def _object(data: bytes | None) -> dict[str, Any]:
    value = json.loads(data or b"")
    if not isinstance(value, dict):
        raise ValueError("not an object")
    return value
