"""The znodes of a trial, in which a push lets the hosts try its change. The manual's formats.md defines them.

All are ephemerals of one session of the pusher, in `GROUP/trials`:

    trial-SESSION                      the `Record`: the pushed path, and later the changes
    trial-SESSION.zkstore-offer%2Fa    an offer: the new value of the file /a, with that file's ACL
    turn-ID                            a `TrialTurn`: asks the target with that id to check the offer, or switch to it

The pusher creates the record without changes, to queue. Then one txn sets it with the changes, creates all offers, and
rewrites listings (`trial_listing`). Targets may write in GROUP, so only that rewrite shows who has made the offer. Then
the pusher creates and sets turns, and each target answers in its report (`reports.Answer`).

Each path in a value or a name includes any chroot.
"""

import json
import re
from collections.abc import Mapping
from enum import Enum
from typing import Final, NamedTuple

from zkstore.deploy.formats.json_values import fields_of
from zkstore.deploy.formats.pushed_versions import PushedVersion, is_path
from zkstore.model.offer_names import OFFER, offer_suffix
from zkstore.model.text_paths import child_of, is_within

_VERSION: Final = 1
_PLACE: Final = "trials"
_RECORD_NAME: Final = re.compile(r"trial-[0-9a-f]{1,16}")


class Change(Enum):
    """What a path is after the push. Only a FILE has an offer."""

    FILE = "file"
    FOLDER = "folder"
    GONE = "gone"


class TrialStep(Enum):
    CHECK = "check"  # Test the offer, but switch nothing. All targets get this first.
    SWITCH = "switch"  # Run the offer until the turn has gone. Only followers get this.


class Record(NamedTuple):
    """A trial.

    Attributes:
        path: the PATH of the push, or the topmost parent that it creates.
        changes: each file that the push writes, each folder that it creates, and each znode that it deletes. All are
            at or below `path`. There are none while the push waits for others.
        pushed: the label and the time that the push will write, which a follower reports while it runs the offer.
    """

    path: str
    changes: Mapping[str, Change] = frozendict()
    pushed: PushedVersion = PushedVersion()

    def encode(self) -> bytes:
        changes = {path: change.value for path, change in self.changes.items()}
        fields = {"version": _VERSION, "path": self.path, "pushed": self.pushed.to_json(), "changes": changes}
        # Paths stay unescaped, because `forget` finds stray copies of a data directory by searching for the path.
        return json.dumps(fields, separators=(",", ":"), ensure_ascii=False).encode(errors="backslashreplace")

    @staticmethod
    def decode(data: bytes | None) -> Record:
        """Raises ValueError if the data is no record, or one of a later version. The text quotes none of it."""
        match _fields_of(data):
            case {"version": 1, "path": str(top), "changes": dict(changes), **rest} if is_path(top):
                known = [each.value for each in Change]
                if all(is_path(path) and is_within(path, top) and kind in known for path, kind in changes.items()):
                    pushed = PushedVersion.from_json(rest.get("pushed")) or PushedVersion()
                    return Record(top, {path: Change(kind) for path, kind in changes.items()}, pushed)
        raise ValueError("the trial's record is damaged")


class TrialTurn(NamedTuple):
    """The value of a turn. `trial` is the name of the record's znode."""

    trial: str
    step: TrialStep

    def encode(self) -> bytes:
        return json.dumps({"version": _VERSION, "trial": self.trial, "step": self.step.value}).encode()

    @staticmethod
    def decode(data: bytes | None) -> TrialTurn:
        """Raises ValueError, as `Record.decode` does."""
        match _fields_of(data):
            case {"version": 1, "trial": str(trial), "step": "check" | "switch" as step} if is_record_name(trial):
                return TrialTurn(trial, TrialStep(step))
        raise ValueError("the turn is damaged")


def _fields_of(data: bytes | None) -> Mapping[str, object]:
    match fields := fields_of(data):
        case {"version": int(version)} if version > _VERSION:
            raise ValueError("the trial has a later format, which needs a newer zkstore; upgrade")
    return fields


# --- paths. A group's path may be relative to a chroot, and the result then is too. ------------------


def place_of(group: str) -> str:
    """Return the parent of a group's trials."""
    return child_of(group, _PLACE)


def record_name(session_id: int) -> str:
    """Return the name of the trial that this session holds."""
    return f"trial-{session_id % 2**64:x}"


def is_record_name(name: str) -> bool:
    return _RECORD_NAME.fullmatch(name) is not None


def record_path(group: str, trial: str) -> str:
    return f"{place_of(group)}/{trial}"


def turn_path(group: str, target_id: str) -> str:
    return f"{place_of(group)}/turn-{target_id}"


def offer_path(group: str, trial: str, file: str) -> str:
    """Return the path of the offer for `file`, which includes any chroot. So `forget` finds it by that path."""
    return record_path(group, trial) + offer_suffix(file.encode()).decode()


def is_trial_path(path: str) -> bool:
    """Return whether a path is that of a record, an offer or a turn, in any group. History may hide these."""
    parent, _, name = path.rpartition("/")
    is_own_name = name.startswith("turn-") or is_record_name(name.partition(OFFER.decode())[0])
    return is_own_name and parent.endswith(f"/{_PLACE}")
