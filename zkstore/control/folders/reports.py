"""What a follower reports in its group, so that a push can wait for it. The manual's formats.md defines the record."""

import json
from collections.abc import Iterable
from typing import Final, NamedTuple

from zkstore.model.stat import Stat

_VERSION: Final = 1


class Report(NamedTuple):
    """The outcome of a follower's last attempt.

    Attributes:
        path: the znode that it follows, including any chroot.
        zxid: the `newest_zxid` of the state that it last tried to apply, or 0 before its first attempt.
        problem: why that attempt failed, or "" if the files are in place and the command has succeeded.
        host: the name of its machine.
    """

    path: str
    zxid: int
    problem: str
    host: str

    def encode(self) -> bytes:
        return json.dumps({"version": _VERSION, **self._asdict()}).encode()

    @staticmethod
    def decode(data: bytes) -> Report:
        """Read a group member's data. Raises ValueError if it is no report, or one of a later version."""
        try:
            fields = json.loads(data)
        except ValueError, RecursionError:
            fields = None
        match fields:
            case {"version": int(version)} if version > _VERSION:
                raise ValueError(f"its report has format version {version}, which needs a newer zkstore; upgrade")
            case {"version": 1, "path": str(path), "zxid": int(zxid), "problem": str(problem), "host": str(host)}:
                return Report(path, zxid, problem, host)
        raise ValueError("its data is no report of `zkstore follow`")


def newest_zxid(stats: Iterable[Stat]) -> int:
    """Return the zxid of the last create, set or delete in a subtree, given the stats of all its znodes."""
    return max((max(stat.mzxid, stat.pzxid) for stat in stats), default=0)
