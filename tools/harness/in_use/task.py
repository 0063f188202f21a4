"""What a user asked for, and what the commands answered. A task may take a preview, a run, and runs that finish it."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from tools.harness.in_use.bystanders import Bystanders
from tools.harness.in_use.replay import Change, Replay, Znode
from tools.harness.in_use.users import SUPER, Acls, User
from zkstore.model.text_paths import is_within

_SERVER_ITSELF = 0
_LAST_BACKUP = "/zookeeper/backup"  # A member writes it, some time after a backup.


@dataclass(frozen=True)
class Asked:
    """What a user wants. The default is that nothing changes.

    Attributes:
        wanted: the znodes that should result. None stands for one that should go.
        as_of_zxid: the moment that `wanted` comes from. Sequence numbers that were given up to then stay used.
        reverts_until_zxid: `wanted` may replace data that was written up to this zxid.
        overwrites: subtrees in which any persistent znode may be replaced, however new.
        deletes: subtrees that should go, with their ephemerals.
        copies: for a subtree, the path of its copy. The copy may also get what the programs write meanwhile.
        moves: a copied subtree should go.
        acls: for a subtree, the ACL that all of its znodes should get.
        names_acls: the user has chosen the ACLs in `wanted`, so they need no preview.
        opens: the user has chosen the old ACLs, even if everybody can then read a znode that was closed.
        keeps_acls: a znode of `wanted` that a program creates meanwhile may keep its own ACL.
        scratch: subtrees in which the command may create what it likes.
        ends: the sessions that should end.
    """

    user: User = SUPER
    wanted: Mapping[str, Znode | None] = field(default_factory=dict)
    as_of_zxid: int = 0
    reverts_until_zxid: int = 0
    overwrites: tuple[str, ...] = ()
    deletes: tuple[str, ...] = ()
    copies: Mapping[str, str] = field(default_factory=dict)
    moves: bool = False
    acls: Mapping[str, Acls] = field(default_factory=dict)
    names_acls: bool = False
    opens: bool = False
    keeps_acls: bool = False
    scratch: tuple[str, ...] = ()
    ends: tuple[int, ...] = ()

    def copy_of(self, path: str) -> str | None:
        """Return the path to which a znode is copied, if it is."""
        for top, target in self.copies.items():
            if is_within(path, top):
                return target + path.removeprefix(top)
        return None


class Outcome(NamedTuple):
    """The answer of one command or HTTP request.

    Attributes:
        is_success: the exit code is 0, or the HTTP reply has neither an error nor warnings.
        text: all of the output.
        last_line: the output's last line, or an HTTP reply's error or warnings.
        shown_first: the output that came before the first write.
        body: the standard output alone, or the HTTP reply's body.
        has_omissions: it has run to its end, and says that it left znodes out.
    """

    command: str
    is_success: bool
    text: str = ""
    last_line: str = ""
    shown_first: str = ""
    body: bytes = b""
    has_omissions: bool = False


class Task:
    """The evidence on one task, which begins at the end of `replay`.

    Attributes:
        before: the tree when the user asked.
        shown: the previews, and what commands printed before they wrote.
        checked_zxid: the laws have seen the changes up to here.
        inherits_acls: the programs' new znodes get their parents' ACLs.
    """

    def __init__(self, asked: Asked, replay: Replay, bystanders: Bystanders, *, inherits_acls: bool = False) -> None:
        self.asked = asked
        self.replay = replay
        self.bystanders = bystanders
        self.inherits_acls = inherits_acls
        self.before = dict(replay.tree)
        self.began_zxid = self.checked_zxid = replay.zxid
        self.shown = ""

    def own_changes(self, since_zxid: int) -> list[Change]:
        """Return the changes that commands have made."""
        others = self._other_sessions()
        return [
            change
            for change in self.replay.since(since_zxid)
            if change.session_id not in others and change.path != _LAST_BACKUP
        ]

    def others_changes(self) -> list[Change]:
        """Return the changes that the programs and the server have made during the task."""
        others = self._other_sessions()
        return [change for change in self.replay.since(self.began_zxid) if change.session_id in others]

    def paths_changed_by_others(self) -> set[str]:
        """Return the paths that the programs have changed during the task, and those of their copies."""
        paths = {change.path for change in self.others_changes()}
        return paths | {copy for path in paths if (copy := self.asked.copy_of(path))}

    def _other_sessions(self) -> set[int]:
        return {_SERVER_ITSELF, *self.bystanders.session_ids}
