"""What a target of a group reports: a follower, or a program with a setting. The manual's formats.md defines it.

Hosts are upgraded before pushers, and a pusher refuses a report of a later version. So the four fields of version 1
stay as they are, and all others are in the object `member`, which has its own version. A reader that does not know that
one sees a target without an id, which takes no turns.
"""

import json
import re
from collections.abc import Iterable
from enum import Enum
from typing import Final, NamedTuple

from zkstore.deploy.formats.json_values import encodable, fields_of
from zkstore.deploy.formats.pushed_versions import PushedVersion
from zkstore.model.stat import Stat

_VERSION: Final = 1
_MEMBER_VERSION: Final = 1
_ID: Final = re.compile(r"[0-9a-z]{1,64}")

WENT_BACK: Final = "it went back to its last good files, because after an edit"
"""How the problem of a follower begins that is well, but not on the stored files."""


class Kind(Enum):
    FOLLOWER = "follower"  # It checks an offer, and later switches to it.
    PROGRAM = "program"  # It only parses an offer, and may leave at any time.


class Verdict(Enum):
    PASSED = "passed"
    FAILED = "failed"
    ABSTAINS = "abstains"  # It cannot read the offer, or cannot tell that a pusher has made it.


class Answer(NamedTuple):
    """A target's answer to its turn.

    Attributes:
        turn_zxid: the mzxid of the turn's znode. Each step of a trial has another.
        reason: why it has failed or abstains.
        was_failing: it had a problem, or failed its health check, before it tried the offer.
    """

    turn_zxid: int
    verdict: Verdict
    reason: str = ""
    was_failing: bool = False


class Report(NamedTuple):
    """A target's state. No text in it may quote a value, since more users may read the group than the files.

    Attributes:
        path: the znode that it follows, including any chroot.
        zxid: the state of `path` that it last tried to apply, or 0 before its first attempt. A follower gives that
            state's `newest_zxid`, or more if it has refused it. A program gives its znode's mzxid, or 0 without one.
        problem: why that attempt failed, or "" if the files are in place and the command has succeeded.
        host: the name of its machine.
        id: random for each process; it names the target's turn. With "", none of the later fields is known.
        folder: a follower's DIR, which tells two on one host apart.
        session_id: the session that read the state of `zxid`, or 0 before its first attempt.
        runs: the version that it last applied with success, which is an offer's while it has switched to one.
        answer: its last answer in a trial; None once its turn has gone and it follows `path` again.
    """

    path: str
    zxid: int
    problem: str
    host: str
    id: str = ""
    kind: Kind = Kind.FOLLOWER
    folder: str = ""
    session_id: int = 0
    runs: PushedVersion | None = None
    answer: Answer | None = None

    @property
    def name(self) -> str:
        """The target's name for people."""
        return f"{self.host}:{self.folder}" if self.folder else self.host

    def is_fresh(self, own: Stat) -> bool:
        """Return whether `zxid` belongs to the servers' present data, given the Stat of the report's znode.

        After a lost session, a target stores its last report again, although the servers may have been wiped. One
        without an id does not name its session, but it cannot know of a txn after its own.
        """
        return self.session_id == own.ephemeral_owner if self.id else self.zxid < own.mzxid

    def encode(self) -> bytes:
        fields = {"version": _VERSION, "path": self.path, "zxid": self.zxid, "problem": self.problem, "host": self.host}
        if self.id:
            fields["member"] = {
                "version": _MEMBER_VERSION,
                "id": self.id,
                "kind": self.kind.value,
                "folder": self.folder,
                "session_id": self.session_id,
                "runs": self.runs and self.runs.to_json(),
                "answer": self.answer and self.answer._asdict() | {"verdict": self.answer.verdict.value},
            }
        return json.dumps(fields).encode()

    @staticmethod
    def decode(data: bytes | None) -> Report:
        """Read a group target's data. Raises ValueError if it is no report, or one of a later version."""
        match fields := fields_of(data):
            case {"version": int(version)} if version > _VERSION:
                raise ValueError(f"its report has format version {version}, which needs a newer zkstore; upgrade")
            case {"version": 1, "path": str(path), "zxid": int(zxid), "problem": str(problem), "host": str(host)}:
                report = Report(encodable(path), zxid, encodable(problem), encodable(host))
                return _with_member(report, fields.get("member"))
        raise ValueError("its data is no report of `zkstore follow`")


def _with_member(report: Report, fields: object) -> Report:
    match fields:
        case {
            "version": 1,
            "id": str(target_id),
            "kind": "follower" | "program" as kind,
            "folder": str(folder),
            "session_id": int(session_id),
            **rest,
        } if _ID.fullmatch(target_id):
            return report._replace(
                id=target_id,
                kind=Kind(kind),
                folder=encodable(folder),
                session_id=session_id,
                runs=PushedVersion.from_json(rest.get("runs")),
                answer=_answer_of(rest.get("answer")),
            )
    return report


def _answer_of(fields: object) -> Answer | None:
    match fields:
        case {
            "turn_zxid": int(zxid),
            "verdict": "passed" | "failed" | "abstains" as verdict,
            "reason": str(reason),
            "was_failing": bool(was_failing),
        }:
            return Answer(zxid, Verdict(verdict), encodable(reason), was_failing)
    return None


def newest_zxid(stats: Iterable[Stat]) -> int:
    """Return the zxid of the last create, set or delete in a subtree, given the stats of all its znodes."""
    return max((max(stat.mzxid, stat.pzxid) for stat in stats), default=0)


def head_count(reports: Iterable[Report]) -> int:
    """Count targets as `--wait` does: each follower, but a program's workers only once for each host and path."""
    return len({(each.host, each.path) if each.kind is Kind.PROGRAM else index for index, each in enumerate(reports)})
