"""The results of a sweep as text, and as JUnit XML.

A sweep runs a program once without a fault, and then once for each case. A case lists faults, each at one request of
the program. It is "not reached" if the program did not send that request. `Results.left` has the cases that never ran.
"""

import re
import shlex
import textwrap
from typing import Final, NamedTuple
from xml.etree import ElementTree

from zkstore.common.abridging import first_lines
from zkstore.testing.requests import IDLE_FAULTS, LASTING_FAULTS
from zkstore.testing.sweep.cases import Plan, Run, name_of
from zkstore.testing.sweep.runner import Results

_IN_FULL_MAX: Final = 5
_LISTED_MAX: Final = 20
_NUMBERS: Final = re.compile(r"0x[0-9a-f]+|[0-9]{4,}")  # memory addresses and ports, which differ between runs
# The characters that XML 1.0 forbids: most control characters, surrogates, and two noncharacters.
_NOT_IN_XML: Final = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")


class Wording(NamedTuple):
    """The options and names in a report's advice, which differ between pytest and `zkstore sweep`.

    Attributes:
        only: the option that runs a single case.
        address: where the program finds the proxy's address.
        allow_unreached: the option that accepts cases that were "not reached". In such a case, the program never sent
            the request that triggers the fault.
        wait: how to give the program time to recover, or "" for no such advice.
    """

    only: str
    address: str
    allow_unreached: str
    wait: str


def summary(results: Results) -> str:
    """Return one line of counts, the cases that were not reached, and the warnings."""
    missed = results.not_reached
    noun = "run" if len(results.runs) == 1 else "runs"
    counts = [f"{len(results.runs):,} {noun}", f"{len(results.failed):,} failed"]
    others = {
        "with a warning": sum(bool(run.warnings) for run in results.runs),
        "not reached": len(missed),
        "skipped": sum(bool(run.skip_reason) for run in results.runs),
        "not run" if results.is_interrupted else "not run for lack of time": len(results.left),
    }
    counts += [f"{count:,} {what}" for what, count in others.items() if count]
    lines = _limited([f"  not reached: {name_of(run.case)}" for run in missed])
    lines += _limited([f"  warning: {name_of(run.case)}: {text}" for run in results.runs for text in run.warnings])
    return "\n".join([f"{', '.join(counts)}, in {results.took_s:.1f} s", *lines])


def why_void(results: Results, plan: Plan, wording: Wording) -> str:
    """Return why a sweep without failures proves too little, or ""."""
    if results.failed:
        return ""
    if results.missed_writes and not plan.allow_unreached and plan.only is None:
        return "\n".join(
            [
                "no fault has hit these writes, because the program sent them only in the run without a fault:",
                *_limited([f"  {pattern}" for pattern in results.missed_writes]),
                f"Make each run send the same requests, or accept the gap with {wording.allow_unreached}.",
            ]
        )
    if any(run.case and run.is_reached for run in results.runs):
        return ""
    if results.not_reached:
        return "no fault has fired: the program did not send the requests at which the faults were scheduled"
    if results.left:
        return "no fault has fired before the sweep was stopped"
    if any(request.kind != "close" for run in results.runs for request in run.requests):
        return (
            "no fault has fired: the chosen faults apply only to writes, ephemerals or watches, and the program used"
            " none of these"
        )
    return f"no request has come through the proxy; connect to {wording.address}, without TLS"


def failures(results: Results, wording: Wording) -> str:
    """Describe the first run with each kind of failure in full, and every other failed run in one line."""
    in_full: dict[str, str] = {}
    others = []
    for run in results.failed:
        _, _, last_line = run.details.rpartition("\n")
        kind = _NUMBERS.sub("", run.failure + last_line)
        if kind in in_full or len(in_full) == _IN_FULL_MAX:
            others.append(f"  {wording.only} {shlex.quote(name_of(run.case))}: {run.failure}")
        else:
            in_full[kind] = _in_full(run, wording)
    paragraphs = list(in_full.values())
    if others:
        paragraphs.append("\n".join(["also failed:", *_limited(others)]))
    return "\n\n".join(paragraphs)


def junit_xml(results: Results, name: str, wording: Wording, error: str) -> bytes:
    """Return JUnit XML with a `testcase` for each case of the sweep, and another for `error` unless it is empty."""
    root = ElementTree.Element("testsuites")
    suite = ElementTree.SubElement(root, "testsuite", name=name, time=f"{results.took_s:.3f}")
    for run in [*results.runs, *(Run(case, skip_reason="not run") for case in results.left)]:
        case = ElementTree.SubElement(suite, "testcase", classname=name, name=name_of(run.case))
        case.set("time", f"{run.took_s:.3f}")
        if run.failure:
            ElementTree.SubElement(case, "failure", message=run.failure).text = _in_full(run, wording)
        elif run.skip_reason or not run.is_reached:
            ElementTree.SubElement(case, "skipped", message=run.skip_reason or "not reached")
        if run.warnings:
            ElementTree.SubElement(case, "system-out").text = "\n".join(f"warning: {text}" for text in run.warnings)
    if error:
        case = ElementTree.SubElement(suite, "testcase", classname=name, name="the sweep")
        ElementTree.SubElement(case, "error", message=error)
    for count, tag in {"tests": "testcase", "failures": "failure", "errors": "error", "skipped": "skipped"}.items():
        suite.set(count, str(len(list(suite.iter(tag)))))
    ElementTree.indent(root)
    text = _NOT_IN_XML.sub("?", ElementTree.tostring(root, "unicode"))
    return f'<?xml version="1.0" encoding="utf-8"?>\n{text}\n'.encode()


def _in_full(run: Run, wording: Wording) -> str:
    if not run.case:
        return f"it fails without a fault: {run.failure}\n{textwrap.indent(run.details, '  ')}".rstrip()
    lines = [f"{name_of(run.case)}: {run.failure}"]
    if run.timeline:
        if run.is_reached:
            lines.append("  the requests around the fault:")
        else:
            lines.append("  the run failed before the fault; its last requests:")
    lines += [f"    {each.client:<2} {each}" for each in run.timeline]
    lines += [f"  warning: {text}" for text in run.warnings]
    last_fault, _ = run.case[-1]
    if wording.wait and run.is_reached and last_fault in (*IDLE_FAULTS, *LASTING_FAULTS):
        lines.append(f"  if the program only needs time to recover, {wording.wait}")
    lines += [f"  repeat it with {wording.only} {shlex.quote(name_of(run.case))}", textwrap.indent(run.details, "  ")]
    return "\n".join(lines).rstrip()


def _limited(lines: list[str]) -> list[str]:
    return first_lines(lines, _LISTED_MAX, "  and {:,} more")
