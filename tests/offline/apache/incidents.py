"""An Apache member's data directory, and the ordinary ways in which it gets damaged."""

import gzip
import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from tools.harness.fake_apache import formats as f
from tools.harness.servers.under_test import CHECKOUT
from zkstore.offline.inspection.report import UnprovedError

SAMPLES = CHECKOUT / "data/samples/apache-3.8.0"
EPOCH = 2 << 32
OLD_LOG, LOG, NEW_LOG = (f"log.{EPOCH + n:x}" for n in (1, 5, 9))
OLD_SNAPSHOT, SNAPSHOT = (f"snapshot.{EPOCH + n:x}" for n in (0, 4))
LARGE = 2_200_000


def txn(number: int, data: bytes | None = None) -> bytes:
    """Return the txn that creates /n1, /n2 and so on."""
    return f.body(EPOCH + number, f.CREATE, f.create(f"/n{number}", data or b"value %d." % number, f.OPEN, number))


def tree(last: int, data: bytes | None = None) -> bytes:
    """Return the snapshot after the txn `last`."""
    root = f.node("", persisted=f.stat(cversion=last, pzxid=EPOCH + last if last else 0))
    nodes = [f.node(f"/n{n}", data or b"value %d." % n, persisted=f.stat(EPOCH + n)) for n in range(1, last + 1)]
    return f.snapshot([root, *f.RESERVED[1:], *nodes])


def member(root: Path) -> Path:
    """Write twelve txns in three logs, with snapshots before the first and after the fourth."""
    logs = {f"log.{EPOCH + first:x}": f.log(map(txn, range(first, first + 4))) for first in (1, 5, 9)}
    f.place(root, {OLD_SNAPSHOT: tree(0), SNAPSHOT: tree(4), **logs, "currentEpoch": b"2", "acceptedEpoch": b"2"})
    (root / "myid").write_text("1\n")
    return root


@contextmanager
def refused(pattern: str) -> Iterator[None]:
    """Expect an import to refuse, with findings and advice that match `pattern`."""
    with pytest.raises(UnprovedError) as caught:
        yield
    report = caught.value.report
    assert re.search(pattern, ". ".join([*(each.message for each in report.failures), report.advice]))


Change = bytes | None | Callable[[bytes], bytes]


class Incident(NamedTuple):
    """Damage, and what it leads to.

    Attributes:
        changes: by file name, the new content, a function of the old content, or None to remove the file.
        message: a part of what Apache 3.8 prints as it stops, or "" if it starts.
        saved: the last txn that a repair saves.
        sample: one of Apache's own directories, in place of `member`.
        in_log_directory: the files that are moved to a dataLogDir.
    """

    changes: dict[str, Change]
    message: str = ""
    saved: int = EPOCH + 12
    sample: str = ""
    in_log_directory: str = ""

    def write(self, root: Path) -> tuple[Path, Path]:
        """Return the dataDir and the dataLogDir."""
        data = shutil.copytree(SAMPLES / self.sample / "data", root / "data") if self.sample else member(root / "data")
        for name, change in self.changes.items():
            file = data / "version-2" / name
            if change is None:
                file.unlink()
            else:
                file.write_bytes(change(file.read_bytes()) if callable(change) else change)
        if not self.in_log_directory:
            return data, data
        logs = f.place(root / "logs", {})
        for file in list((data / "version-2").glob(self.in_log_directory)):
            file.rename(logs / "version-2" / file.name)
        return data, logs


def flip(number: int) -> Change:
    return lambda content: content.replace(b"value %d." % number, b"valve %d." % number)


def half(content: bytes) -> bytes:
    return content[: len(content) // 2]


def overwrite(at: int, new: bytes) -> Change:
    return lambda content: content[:at] + new + content[at + len(new) :]


def last_log(*bodies: bytes) -> dict[str, Change]:
    return {f"log.{EPOCH + 13:x}": f.log(bodies)}


def private(name: str) -> f.Acl:
    return ((31, "digest", f"{name}:x"),)


def fuzzy(key: int, *records: tuple[int, bytes]) -> dict[str, Change]:
    """Return a snapshot in which /job has an ACL key that its table lacks, and the txns after it."""
    nodes = [*f.RESERVED, f.node("/old", key=1), f.node("/job", key=key, persisted=f.stat(EPOCH + 13))]
    return {f"snapshot.{EPOCH + 12:x}": f.snapshot(nodes, acls={1: private("old")}), **later(*records)}


def later(*records: tuple[int, bytes]) -> dict[str, Change]:
    return last_log(*(f.body(EPOCH + number, *record) for number, record in enumerate(records, 13)))


def create(path: str, acl: f.Acl = f.OPEN) -> tuple[int, bytes]:
    return f.CREATE, f.create(path, b"", acl, 20)


def usage(data: bytes | None) -> dict[str, Change]:
    """Return txns that give /n1 a quota, overwrite its usage, and write below it."""
    home = "/zookeeper/quota/n1"
    quota = [create(home), create(f"{home}/zookeeper_limits"), create(f"{home}/zookeeper_stats")]
    return later(*quota, (f.SET_DATA, f.set_data(f"{home}/zookeeper_stats", data, 1)), create("/n1/a"))


_JOB, _SET_JOB = create("/job", private("job")), (f.SET_DATA, f.set_data("/job", b"new", 1))
_ROOT_LIMITS = "/zookeeper/quota/zookeeper_limits"
_SECOND = 16 + len(f.entry(txn(5)))  # the offset of the second entry in LOG
_EOF, _CRC, _MAGIC, _NO_SNAPSHOT = "EOFException", "CRC check failed", "invalid magic number", "No snapshot found"
_NEXT = f"log.{EPOCH + 13:x}"
_MANY_PATHS = f.close_session(f"/{'e' * 200}{n}" for n in range(11_000))

INCIDENTS = {
    "nothing is damaged": Incident({}),
    "the logs have their own directory": Incident({}, in_log_directory="log.*"),
    # the small files
    "currentEpoch is behind": Incident({"currentEpoch": b"1"}, "The current epoch, 1, is older than the last zxid"),
    "the new currentEpoch was not renamed": Incident({"currentEpoch": b"1", "currentEpoch.tmp": b"2"}),
    "acceptedEpoch is behind": Incident({"acceptedEpoch": b"1"}, "The accepted epoch, 1 is less"),
    "acceptedEpoch is missing": Incident({"currentEpoch": b"26", "acceptedEpoch": None}, "current epoch, 1a"),
    "both epoch files are missing": Incident({"currentEpoch": None, "acceptedEpoch": None}),
    "currentEpoch is empty": Incident({"currentEpoch": b""}, "Found null in"),
    "acceptedEpoch holds zeros": Incident({"acceptedEpoch": b"\0"}, "Found \\x00 in"),
    "an editor ends the line of currentEpoch": Incident({"currentEpoch": b"2\r\n"}),
    "currentEpoch ends with a space": Incident({"currentEpoch": b"2 \n"}, "Found 2  in"),
    "myid ends with a space": Incident({"../myid": b"1 \n"}, "serverid 1  is not a number"),
    # snapshots
    "there is no snapshot": Incident({OLD_SNAPSHOT: None, SNAPSHOT: None}, _NO_SNAPSHOT),
    "an old server never wrote a snapshot": Incident(
        {"snapshot.0": None, "snapshot.4e": None}, _NO_SNAPSHOT, 0x53, "plain"
    ),
    "all snapshots are empty": Incident({OLD_SNAPSHOT: b"", SNAPSHOT: b""}, _NO_SNAPSHOT),
    "the newest snapshot is empty": Incident({SNAPSHOT: b""}),
    "the newest snapshot is cut": Incident({SNAPSHOT: half}),
    "the newest snapshot is corrupt": Incident({SNAPSHOT: flip(2)}),
    "the version of a snapshot has a flipped bit": Incident({SNAPSHOT: overwrite(7, b"\3")}),
    "the version of the only snapshot has a flipped bit": Incident(
        {OLD_SNAPSHOT: None, SNAPSHOT: overwrite(5, b"\1")}, "Not able to find valid"
    ),
    "the only snapshot is corrupt": Incident({OLD_SNAPSHOT: None, SNAPSHOT: flip(2)}, "Not able to find valid"),
    "the first snapshot is cut, and there is no other": Incident(
        {"snapshot.0": half, "snapshot.4e": None}, _NO_SNAPSHOT, 0x53, "plain"
    ),
    "the only snapshot has lost all its znodes": Incident(
        {OLD_SNAPSHOT: None, SNAPSHOT: lambda content: content[:20]}, _NO_SNAPSHOT
    ),
    "a gzipped snapshot is cut": Incident({"snapshot.4e.gz": half}, "", 0x53, "gz"),
    "a snapshot was gzipped under its name": Incident({OLD_SNAPSHOT: None, SNAPSHOT: gzip.compress}, _NO_SNAPSHOT),
    "a cut snapshot's logs are purged": Incident({SNAPSHOT: half, OLD_LOG: None}),
    "a snapshot has a large value": Incident(
        {OLD_SNAPSHOT: None, SNAPSHOT: tree(1, bytes(LARGE)), LOG: None, NEW_LOG: None},
        "Not able to find valid",
        EPOCH + 4,
    ),
    # logs
    "a txn is corrupt": Incident({LOG: flip(7)}, _CRC, EPOCH + 6),
    "a txn that the snapshot holds is corrupt": Incident({OLD_LOG: flip(2)}, _CRC),
    "a txn is corrupt in a log that is not read": Incident(
        {OLD_LOG: flip(2), f"snapshot.{EPOCH + 8:x}": tree(8)},
    ),
    "a length is corrupt": Incident({LOG: overwrite(_SECOND + 8, b"\x40")}, "Unreasonable length", EPOCH + 5),
    "a block of a log is all ones": Incident({LOG: overwrite(_SECOND, b"\xff" * 40)}, "NullPointer", EPOCH + 5),
    "a block of a log is zeros": Incident({NEW_LOG: overwrite(_SECOND, bytes(40))}, "", EPOCH + 9),
    "the last txn is torn": Incident({NEW_LOG: lambda log: log[:-530] + bytes(530)}, "", EPOCH + 11),
    "the last log is cut": Incident({NEW_LOG: lambda log: log[:-530]}, "", EPOCH + 11),
    "an earlier log is cut": Incident({LOG: lambda log: log[:-530]}, "", EPOCH + 7),
    "the last log is empty": Incident({_NEXT: b""}, _EOF),
    "the last log has half a header": Incident({_NEXT: f.log([])[:8]}, _EOF),
    "the last log has only a header": Incident(last_log()),
    "the last log is all zeros": Incident({_NEXT: bytes(4096)}, _MAGIC),
    "an earlier log is empty": Incident({LOG: b""}, _EOF, EPOCH + 4),
    "the header of a log is corrupt": Incident({LOG: overwrite(0, bytes(8))}, _MAGIC),
    "the version of a log has a flipped bit": Incident({LOG: overwrite(7, b"\3")}),
    "the version of the last log is zero": Incident({NEW_LOG: overwrite(7, b"\0")}),
    "the version of a log is negative": Incident({LOG: overwrite(4, b"\x80")}),
    "a log was gzipped": Incident({LOG: None, f"{LOG}.gz": gzip.compress(f.log(map(txn, range(5, 9))))}, _MAGIC),
    "a damaged log was renamed": Incident({f"{NEW_LOG}.bak": f.log([txn(9)]).replace(b"value", b"valve")}, _CRC),
    "the log after the snapshot is missing": Incident({LOG: None}, "", EPOCH + 4),
    "a later log is missing": Incident({NEW_LOG: None, **last_log(txn(13))}, "", EPOCH + 8),
    "the last log of an epoch is missing": Incident(
        {f"snapshot.{EPOCH + 14:x}": b"", "log.300000001": f.log([f.body(0x300000001, f.DELETE, f.delete("/n1"))])}
        | dict.fromkeys(["currentEpoch", "acceptedEpoch"], b"3")
    ),
    "two txns have one zxid": Incident({f"log.{EPOCH + 11:x}": f.log([txn(11, b"other")])}, "", EPOCH + 10),
    "some txns were logged twice": Incident({f"log.{EPOCH + 11:x}": f.log([txn(11), txn(12)])}),
    "a session ends with too many ephemerals": Incident(
        last_log(f.body(EPOCH + 13, f.CLOSE_SESSION, _MANY_PATHS)), "Unreasonable length = 22", EPOCH + 13
    ),
    "a txn is large, but not too large": Incident(last_log(txn(13, bytes(1_500_000))), "", EPOCH + 13),
    "a check was logged outside a multi": Incident(
        last_log(f.body(EPOCH + 13, f.CHECK, f.check("/n1", 0)), txn(14)), "Unsupported Txn", EPOCH + 14
    ),
    # intact txns
    "the replay numbers a missing ACL as before": Incident(fuzzy(2, _JOB, _SET_JOB), "", EPOCH + 14),
    "a write needs a missing ACL": Incident(fuzzy(3, _JOB, _SET_JOB), "", EPOCH + 14),
    "a create needs its parent's missing ACL": Incident(fuzzy(9, _JOB, create("/job/a")), "", EPOCH + 14),
    "a delete needs a missing ACL": Incident(fuzzy(3, _JOB, (f.DELETE, f.delete("/job"))), "", EPOCH + 14),
    "a write needs a missing ACL that is set later": Incident(
        fuzzy(3, _SET_JOB, (f.SET_ACL, f.set_acl("/job", private("job"), 1))), "", EPOCH + 14
    ),
    "a missing ACL gets the number of another": Incident(
        fuzzy(3, _JOB, create("/other", private("other")), _SET_JOB), "", EPOCH + 15
    ),
    "a quota was set on the root": Incident(later(create(_ROOT_LIMITS)), "Invalid path", EPOCH + 13),
    "a snapshot has a quota on the root": Incident(
        {f"snapshot.{EPOCH + 12:x}": f.snapshot([*f.RESERVED, f.node(_ROOT_LIMITS)])}, "Invalid path"
    ),
    "a quota's usage was set": Incident(usage(b"count=1,bytes=2;"), "", EPOCH + 17),
    "a quota's usage is a word": Incident(usage(b"reset"), "ArrayIndexOutOfBounds", EPOCH + 17),
    "a quota's usage has no number": Incident(usage(b"count=many"), "NumberFormat", EPOCH + 17),
    "a quota's usage is null": Incident(usage(None), "NullPointer", EPOCH + 17),
    # folders
    "dataLogDir was set, but the logs were not moved": Incident({}, "has log files", in_log_directory="nothing"),
    "dataDir and dataLogDir are swapped": Incident({}, "has snapshot files", in_log_directory="snapshot.*"),
}
