"""Finds the znodes with forgotten data or redacted ACL digests, so that no command passes them off as real.

`zkstore forget` replaces a value with a placeholder of the same length. Every placeholder begins with "(". The
placeholder for a one-byte value is just "(" (`AMBIGUOUS_PLACEHOLDER`), which cannot be told from real data.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from zkstore.model import acl as acls
from zkstore.model import forgetting
from zkstore.model import record as records_
from zkstore.model.forgetting import AMBIGUOUS_PLACEHOLDER
from zkstore.model.integers import INT32
from zkstore.model.paths import is_reserved, text_of
from zkstore.offline.inspection.report import Kind, Report

_DATA_AT: Final = INT32.size  # In a record, the data follows its length.
_FIRST_BYTE: Final = AMBIGUOUS_PLACEHOLDER[0]


class ForgottenZnodes:
    """Collects the znodes that have the placeholder of `forget` as their data."""

    def __init__(self, *, has_ephemerals: bool = True) -> None:
        self._has_ephemerals = has_ephemerals
        self._paths: set[bytes] = set()
        self._has_certain_placeholder = False

    def note(self, path: bytes, record: bytes) -> None:
        """Remember the znode if its data is a placeholder."""
        if record[_DATA_AT] != _FIRST_BYTE:  # This avoids copying most values.
            return
        if not self._has_ephemerals and records_.stat_of(record).ephemeral_owner:
            return
        data = records_.data_of(record)
        if forgetting.is_placeholder(data) and not is_reserved(path):
            self._paths.add(path)
            self._has_certain_placeholder |= data != AMBIGUOUS_PLACEHOLDER

    def noting(self, znodes: Iterable[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
        """Yield the znodes, and note each."""
        for path, record in znodes:
            self.note(path, record)
            yield path, record

    def add_to(self, report: Report, *, is_failure: bool) -> None:
        """Add a finding for each znode.

        `is_failure` makes the findings fail the command, unless every znode holds just "(", which may be real data.
        """
        own = Report(report.where)
        holds = "holds" if self._has_certain_placeholder else "may hold"
        for path in sorted(self._paths):
            own.add(Kind.PLACEHOLDER, f"{text_of(path)} {holds} a placeholder for forgotten data")
        if not (is_failure and self._has_certain_placeholder):
            own.accepted.add(Kind.PLACEHOLDER)
        if self._paths:
            report.include(own)


def report_hidden_digests(znodes: Iterable[tuple[bytes, bytes]], report: Report) -> None:
    """Add a finding for each znode whose ACL has `user:x`, as in an export by somebody who may not see digests."""
    for path, record in znodes:
        for entry in records_.acl_of(record):
            if acls.is_hidden(entry):
                problem = f"the ACL of {text_of(path)} has the hidden digest {entry.id}, which no password matches"
                report.add(Kind.PLACEHOLDER, problem)
