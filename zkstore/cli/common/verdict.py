"""Decides the exit code and the last line of output for every command that reads stored data.

Each source of data, such as a backup, has a report of the problems found in it. `conclude` passes the command an empty
report, to which the command adds the report of each source. If the command adds no report, it fails, so that it cannot
claim success for data that it has not checked.

Such a problem is called a finding. A failure is a finding of a kind that the command has not accepted.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache, partial
from typing import Any, Final, NamedTuple

from zkstore.cli.common import credentials, terminal
from zkstore.common.abridging import first_lines
from zkstore.common.system import peak_resident_bytes
from zkstore.errors import ClientError, ConfigError, ProtocolError, RequestError, StorageError
from zkstore.offline.inspection.overlay import GUARD
from zkstore.offline.inspection.report import Kind, Report, UnprovedError
lazy from zkstore.server.runtime import memory

_SHOWN_MAX: Final = 20
_LISTED_MAX: Final = 1000
_MEANINGS: Final = {
    Kind.REFUSED: "ZooKeeper does not start as it is",
    Kind.MISSING: "acknowledged writes may be missing",
    Kind.DAMAGED: "the source is damaged",
    Kind.STALE: "the member may be behind its ensemble",
    Kind.UNVERIFIED: "the tree is unverified",
    Kind.REDUNDANT: "a file of the source is damaged or missing",
    Kind.PLACEHOLDER: "real values are missing",
}


class Result(NamedTuple):
    """What a command has done.

    If `text` and `value` are None, the command has printed its own output, and the last line goes to stderr.

    Attributes:
        text: the output, which is printed even if the report has failures.
        value: printed as JSON instead of `text` and `claim`, with the field `findings` added.
        claim: the last line, which is printed only if the report has no failures.
        code: the exit code if the report has no failures.
        done: how the last line begins if there are findings, such as "the backup was made".
        lists_findings: the findings are the command's output, so they go to stdout.
    """

    text: str | None = None
    value: dict[str, Any] | None = None
    claim: str = ""
    code: int = 0
    done: str = "this is what could be read"
    lists_findings: bool = False

    @property
    def is_text(self) -> bool:
        """Whether the output is `text`, so that the last line can follow it on stdout."""
        return self.value is None and self.text is not None


def conclude(command: str, work: Callable[[Report], Result], *, failure_code: int = 1, stopped: str = "") -> int:
    """Run a command, print how it went, and return its exit code. `stopped` is what it says after Ctrl-C."""
    report = Report()
    # The code that replays txns calls GUARD regularly, so it stops before memory runs out.
    token = GUARD.set(partial(_check_memory, cache(_memory_limit_bytes)))
    try:
        result = work(report)
    except MemoryError:
        need = f"more than {peak_resident_bytes() >> 20:,} MiB"
        terminal.print_error(f"zkstore {command}: there is too little memory: this needs {need}. Raise the limit")
        return failure_code
    except KeyboardInterrupt:
        if not stopped:
            raise
        terminal.print_error(f"zkstore {command}: {stopped}")
        return failure_code
    except UnprovedError as error:  # The command has stopped early, because a report has failures.
        if error.report not in report.parts:
            report.include(error.report)
        _print_report(command, report, final_error=_reason(report))
        terminal.print_error(f"zkstore {command}: failed, because {_reason(report)}")
        return failure_code
    except (StorageError, ConfigError, RequestError, ClientError, ProtocolError) as error:
        _print_report(command, report, final_error=str(error))
        credentials.print_failure(command, error)
        return failure_code
    finally:
        GUARD.reset(token)
    if not report.parts:
        report.add(Kind.UNVERIFIED, "no source has reported what it could read")
    _print_result(command, report, result)
    return failure_code if report.failures else result.code


def _memory_limit_bytes() -> int | None:
    return memory.default_limit_bytes()


def _check_memory(read_limit_bytes: Callable[[], int | None]) -> None:
    """Raise MemoryError near a container's limit, at which the kernel would end the process without a message."""
    if (limit_bytes := read_limit_bytes()) is not None and memory.resident_bytes() > limit_bytes:
        raise MemoryError


def _print_result(command: str, report: Report, result: Result) -> None:
    _print_findings(command, report, result)
    _print_output(report, result)
    _print_verdict(command, report, result)


def _print_findings(command: str, report: Report, result: Result) -> None:
    findings = report.findings
    if not findings:
        terminal.print_warnings(command, report.warnings)
    elif not result.is_text:
        _print_report(command, report, final_error=_reason(report))
    elif result.lists_findings:
        terminal.print_warnings(command, report.warnings)
        messages = first_lines([finding.message for finding in findings], _LISTED_MAX)
        lines = [f"{number}. {message}" for number, message in enumerate(messages, 1)]
        terminal.print_text("\n".join(["Damage found:", *lines]))
    else:
        _print_report(command, report)


def _print_output(report: Report, result: Result) -> None:
    if result.value is not None:
        findings = [finding._asdict() for finding in report.findings[:_LISTED_MAX]]
        terminal.print_json(result.value | {"findings": findings, "warnings": report.warnings}, indent=2, is_ascii=True)
    elif result.text:
        terminal.print_text(result.text)


def _print_verdict(command: str, report: Report, result: Result) -> None:
    """Print the last lines.

    no findings               CLAIM
    only accepted findings    CLAIM, and below it: DONE, but REASON
    failures                  DONE, but REASON
    """
    say = terminal.print_text if result.is_text else terminal.print_error
    if result.claim and result.value is None and not report.failures:
        say(result.claim + (f"; see {terminal.counted(len(report.warnings), 'warning')}" if report.warnings else ""))
    if report.findings:
        prefix = "" if result.is_text else _prefix(command, report)
        say(f"{prefix}{result.done}, but {_reason(report)}")


def _print_report(command: str, report: Report, final_error: str = "") -> None:
    """Print the warnings and the findings to stderr, except a finding that `final_error` is about to quote there."""
    terminal.print_warnings(command, report.warnings)
    messages = [finding.message for finding in report.findings if finding.message not in final_error]
    for message in first_lines(messages, _SHOWN_MAX):
        terminal.print_error(_prefix(command, report) + message)


def _prefix(command: str, report: Report) -> str:
    return f"zkstore {command}: " if report.failures else f"zkstore {command}: warning: "


def _reason(report: Report) -> str:
    """Sum the report up in one line, for users who read only the last line of the output."""
    failures = report.failures
    worst, *others = failures or report.findings
    more = f" (and {len(others):,} more)" if others else ""
    advice = [each.advice for each in (report, *report.parts) if failures and each.advice]
    if failures and worst.kind is Kind.PLACEHOLDER:  # The sources' advice is about damage.
        advice = ["Set the real values before programs use this tree"]
    return ". ".join([f"{_MEANINGS[worst.kind]}: {worst.message}{more}", *advice])
