"""Collects what could not be read or proved in a source of data. All kinds of sources use this report.

A reader succeeds only if the report has no findings, except for the kinds that its user has accepted. The traces of an
ordinary crash or of a running server are not findings, but at most warnings.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

from zkstore.errors import DamageError, StorageError
from zkstore.offline.inspection.unpacked_names import shown
from zkstore.storage.segment_chain import ADVICE


class Kind(StrEnum):
    """What a finding means for the data, worst first. The values appear in JSON."""

    REFUSED = "refused"
    """Apache ZooKeeper does not start on these files. Only `verify` looks for this."""
    MISSING = "missing"
    """Acknowledged writes are missing, or may be: the end of the log is not proved."""
    DAMAGED = "damaged"
    """Data that was read fails its check, or was skipped."""
    STALE = "stale"
    """A running member may be behind its ensemble."""
    UNVERIFIED = "unverified"
    """The tree can be read, but nothing proves that it is right."""
    REDUNDANT = "redundant"
    """A file is damaged, but the tree can be proved without that part."""
    PLACEHOLDER = "placeholder"
    """A znode has a placeholder instead of its real data or digest. The files are intact."""


class Finding(NamedTuple):
    """One thing that could not be read or proved.

    Attributes:
        where: the file, directory or server.
        zxid: the first untrusted zxid, if it is known.
        message: a description that also names the location.
    """

    where: str
    zxid: int | None
    message: str
    kind: Kind = Kind.DAMAGED


class UnprovedError(DamageError):
    """Stops a reader whose report has failures."""

    def __init__(self, report: Report) -> None:
        super().__init__(report.failures[0].message)
        self.report = report


@contextmanager
def diverted(damage: list[DamageError]) -> Iterator[list[DamageError]]:
    """Keep the damage that a block finds out of the report. When the block ends, the yielded list has it instead.

    All readers of a source append to the one list `Report.damage`. This is for a caller that reports its share in
    another way, or leaves it to a later read.
    """
    known = len(damage)
    found: list[DamageError] = []
    try:
        yield found
    finally:
        found += damage[known:]
        del damage[known:]


class Report:
    """The findings about one source, or about all sources of a command. It grows during reads.

    Attributes:
        where: the source.
        damage: an error for each page or segment that a reader has skipped.
        accepted: the kinds of findings that do not make a reader fail. They are still shown.
        advice: what to do if there are failures.
        parts: the reports that this one includes.
    """

    def __init__(self, where: Path | str = "") -> None:
        self.where = where
        self.damage: list[DamageError] = []
        self.accepted: set[Kind] = set()
        self.advice = ""
        self.parts: list[Report] = []
        self._findings: list[Finding] = []
        self._warnings: dict[str, None] = {}

    def add(self, kind: Kind, problem: StorageError | str, where: Path | None = None) -> None:
        """Add a finding. Pass `where` if the problem may not name its location."""
        self._findings.append(self._finding(kind, problem, where))

    def warn(self, *messages: str) -> None:
        """Add warnings: things that a user should know, although the files are not damaged."""
        self._warnings.update(dict.fromkeys(map(shown, messages)))

    def include(self, other: Report) -> None:
        """Include the findings and warnings of another report, also those that are added to it later."""
        self.parts.append(other)

    @property
    def findings(self) -> list[Finding]:
        """Each finding once, worst first."""
        by_message: dict[str, Finding] = {}
        for finding in sorted(self._all_findings(), key=lambda each: list(Kind).index(each.kind)):
            by_message.setdefault(finding.message, finding)
        return list(by_message.values())

    @property
    def failures(self) -> list[Finding]:
        """The findings that are not accepted. One problem may count as two kinds; then both must be accepted."""
        refused = {each.message for each in self._own_findings() if each.kind not in self.accepted}
        refused.update(each.message for part in self.parts for each in part.failures if each.kind not in self.accepted)
        return [finding for finding in self.findings if finding.message in refused]

    @property
    def warnings(self) -> list[str]:
        """Each warning once, unless it has become a finding."""
        found = {finding.message for finding in self._all_findings()}
        messages = dict.fromkeys([*self._warnings, *(each for part in self.parts for each in part.warnings)])
        return [message for message in messages if message not in found]

    def has(self, kind: Kind) -> bool:
        """Return whether there is a finding of this kind."""
        return any(finding.kind is kind for finding in self._all_findings())

    def require(self) -> None:
        """Raise UnprovedError if there are failures. Call this before you write what you have read."""
        if self.failures:
            raise UnprovedError(self)

    def _own_findings(self) -> Iterator[Finding]:
        yield from self._findings
        for error in self.damage:
            yield self._finding(Kind.DAMAGED, error, None)

    def _all_findings(self) -> Iterator[Finding]:
        yield from self._own_findings()
        for part in self.parts:
            yield from part.findings

    def _finding(self, kind: Kind, problem: StorageError | str, where: Path | None) -> Finding:
        error = StorageError(problem) if isinstance(problem, str) else problem
        # Leave out the storage engine's general advice on damage, which is meant for a server that fails to start.
        text = error.problem if error.advice == ADVICE else str(error)
        message = text if error.where is not None or where is None else f"{where}: {text}"
        zxid = error.zxid if isinstance(error, DamageError) else None
        return Finding(shown(str(error.where or where or self.where)), zxid, shown(message), kind)
