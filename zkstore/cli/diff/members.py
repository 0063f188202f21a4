"""`zkstore diff --members`: says which member is newest, whether the members agree, and where they first differ.

`zkstore.offline.members` compares the members in pairs, at the last zxid that both have. The older member of a pair may
have later txns that the newer member lacks; these txns are the comparison's `tail`. Members that agree form a group,
which lists its newest member first.

In a `Comparison`, `first` is the newer member and `second` the older one. A member's `vote` is its epoch and its last
zxid, and the member with the highest vote is the newest.
"""

import argparse
from contextlib import ExitStack
from itertools import zip_longest
from pathlib import Path
from typing import Any, Final

from zkstore.cli.common.apache_verdict import RESYNC
from zkstore.cli.common.progress import progress_to_stderr
from zkstore.cli.common.screen import Screen, path_text, time_text
from zkstore.cli.common.terminal import counted
from zkstore.cli.common.verdict import Result
from zkstore.cli.diff.znodes import details_of, value_of
from zkstore.cli.inspect.arguments import path_of
from zkstore.model import record as records_
from zkstore.model.integers import hex_text
from zkstore.model.paths import ROOT, is_reserved
from zkstore.model.txns import Txn, paths_of
from zkstore.offline import any_source
from zkstore.offline.inspection.diff import ZnodeDifference
from zkstore.offline.inspection.report import Kind, Report
from zkstore.offline.inspection.txn_listing import TXN_TYPE_NAMES
from zkstore.offline.members import Comparison, LogDifference, MemberFiles, Scope, compare_all

_SHOWN_MAX: Final = 20


def compare(places: list[str], options: argparse.Namespace, report: Report) -> Result:
    """Compare the members whose data directories are named in `places`."""
    path = path_of(options.path)
    scope = Scope(path, options.all or is_reserved(path))
    progress = progress_to_stderr("zkstore diff")
    with ExitStack() as stack:
        members = [
            MemberFiles(place, stack.enter_context(any_source.open_any(Path(place), logs, progress)).source)
            for place, logs in zip_longest(places, options.log_directory)
        ]
        comparisons, groups = compare_all(members, scope)
        for member in members:
            report.include(_named_report(member))

    for found in comparisons:
        # A pair that could not be compared is no problem if its older member agrees with some other newer one.
        if found.zxid is None and not any(found.second in group[1:] for group in groups):
            report.add(
                Kind.UNVERIFIED,
                f"{found.first.name} and {found.second.name} have no zxid at which both trees can be seen."
                " Without --members, `zkstore diff A B` compares their newest trees",
            )

    highest_vote = max(member.vote for member in members)
    newest = [member.name for member in members if member.vote == highest_vote]
    is_equal = len(groups) == 1 and not any(found.tail for found in comparisons)
    if options.json:
        return Result(value=_value(members, newest, comparisons, groups), code=int(not is_equal))
    screen = Screen()
    screen.table([("MEMBER", "EPOCH", "LAST ZXID", "LAST TXN", ""), *(_row(member, newest) for member in members)])
    for found in comparisons:
        _print(found, screen, has_details=options.data)
    _print_advice(comparisons, groups, screen)
    screen.finish()

    omitted = _not_compared(members, scope)
    claim = "the members agree" + (f"; not compared: {', '.join(omitted)}" if omitted else "")
    differ = any(found.differs or found.tail for found in comparisons)
    done = "the members differ" if differ else "no difference was seen"
    return Result("", claim=claim if is_equal else done, code=int(not is_equal), done=done)


def _not_compared(members: list[MemberFiles], scope: Scope) -> list[str]:
    omitted = []
    if scope.path != ROOT:
        omitted.append(f"sessions, and all outside {path_text(scope.path)}")
    elif not scope.has_reserved:
        omitted.append("/zookeeper (--all)")
    if len({member.vote.zxid for member in members}) > 1:
        omitted.append("the txns after the common zxid")
    return omitted


def _named_report(member: MemberFiles) -> Report:
    """Return a member's report with its name in each message.

    A tree can still be compared if its digest does not match (UNVERIFIED), or if a file that it does not need is
    damaged (REDUNDANT). So these findings are not failures here.
    """
    named = Report(member.name)
    own = member.source.report
    named.accepted = {Kind.UNVERIFIED, Kind.REDUNDANT}
    for finding in own.findings:
        named.add(finding.kind, f"{member.name}: {finding.message}")
    named.warn(*(f"{member.name}: {message}" for message in own.warnings))
    return named


def _row(member: MemberFiles, newest: list[str]) -> tuple[str, ...]:
    epoch, zxid = member.vote
    time_ms = member.source.info.last_time_ms
    when = "" if time_ms is None else time_text(time_ms)
    return member.name, str(epoch), f"{zxid:#x}", when, "newest" if member.name in newest else ""


def _print(found: Comparison, screen: Screen, *, has_details: bool) -> None:
    if found.zxid is None:
        return
    names = found.first.name, found.second.name
    screen.line(
        f"{' and '.join(names)} {'differ' if found.differs else 'agree'} at {found.zxid:#x}, their last common zxid"
    )
    for each in found.znodes[:_SHOWN_MAX]:
        screen.line(f"  {path_text(each.path)}: {_znode_text(each, names)}")
        if has_details:
            screen.difference(details_of(each))
    if more := len(found.znodes[_SHOWN_MAX:]) + found.znodes_more:
        places = " ".join(f"{name}@{found.zxid:#x}" for name in names)
        screen.line(f"  and {counted(more, 'znode')} more; `zkstore diff {places} --stat` lists them")
    for number, (first_timeout_ms, second_timeout_ms) in list(found.sessions.items())[:_SHOWN_MAX]:
        if first_timeout_ms is None:
            how = f"only on {found.second.name}"
        elif second_timeout_ms is None:
            how = f"only on {found.first.name}"
        else:
            how = "its timeout differs"
        screen.line(f"  session {hex_text(number)}: {how}")
    if len(found.sessions) > _SHOWN_MAX:
        screen.line(f"  and {counted(len(found.sessions) - _SHOWN_MAX, 'session')} more; --json lists them")
    if found.differs:
        screen.line(f"  {_beginning_text(found, names)}")
    if found.tail is not None:
        consequence = f"a resync from {found.first.name} drops what only {found.second.name} has"
        screen.line(f"  after that, {_run_text(found.tail, names)}; {consequence}")


def _znode_text(each: ZnodeDifference, names: tuple[str, str]) -> str:
    if each.aspects:
        return f"differs in {', '.join(aspect.value for aspect in each.aspects)}"
    owner = records_.stat_of(each.before or each.after or b"").ephemeral_owner
    first_name, second_name = names
    holder = second_name if each.before is None else first_name
    return f"only on {holder}" + (f", ephemeral of session {hex_text(owner)}" if owner else "")


def _beginning_text(found: Comparison, names: tuple[str, str]) -> str:
    if found.cause is not None:
        return f"they first differ at {found.cause.zxid:#x}: {_run_text(found.cause, names)}"
    if found.agreed_zxid is None:
        return f"they already differ at {found.differed_zxid:#x}, the oldest zxid at which both can be seen"
    return (
        f"they first differ between {found.agreed_zxid:#x} and {found.differed_zxid:#x}. Their logs show no cause,"
        " so the difference lies in a snapshot of that time"
    )


def _run_text(run: LogDifference, names: tuple[str, str]) -> str:
    """Describe consecutive txns in which two logs differ."""
    had = [(name, _txn_text(txn)) for name, txn in zip(names, run.txns, strict=True) if txn is not None]
    more = f", and {counted(run.count - 1, 'txn')} more" if run.count > 1 else ""
    if len(had) == 1:
        name, text = had[0]
        return f"only {name} has the txn {run.zxid:#x} ({text}){more}"
    return ", and ".join(f"{name} has {text}" for name, text in had) + (f"{more} differ" if more else "")


def _txn_text(txn: Txn) -> str:
    paths = list(paths_of(txn))
    words = [TXN_TYPE_NAMES[txn.kind], *map(path_text, paths[:3])]
    if len(paths) > 3:
        words.append("...")
    return f"{' '.join(words)} by session {hex_text(txn.session_id)}"


def _print_advice(comparisons: list[Comparison], groups: list[list[MemberFiles]], screen: Screen) -> None:
    """If a majority of the members is proved to agree, advise a resync of the rest."""
    most = max(groups, key=len)
    # A member that stopped before the trees began to differ agrees with both sides. So the majority counts only if
    # its members were compared at or after the zxid at which the difference appeared.
    since_zxid = max((found.differed_zxid or 0 for found in comparisons if found.differs), default=None)
    agreed = [found.zxid or 0 for found in comparisons if found.first is most[0] and found.second in most]
    is_majority = 2 * len(most) > sum(map(len, groups))
    if (
        is_majority
        and since_zxid is not None
        and all(found.zxid for found in comparisons)  # Every pair could be compared.
        and min(agreed) >= since_zxid
    ):
        odd = [member for group in groups if group is not most for member in group]
        how = RESYNC if "apache" in odd[0].source.info.formats else "see `zkstore manual recovery`"
        screen.line(
            f"{' and '.join(sorted(member.name for member in most))} agree, and are the majority. If their tree is the"
            f" right one, resync {' and '.join(member.name for member in odd)} while they serve: {how}"
        )


def _value(
    members: list[MemberFiles], newest: list[str], comparisons: list[Comparison], groups: list[list[MemberFiles]]
) -> dict[str, Any]:
    def text(zxid: int | None) -> str | None:
        return None if zxid is None else f"{zxid:#x}"

    def run_value(run: LogDifference | None) -> dict[str, Any] | None:
        if run is None:
            return None
        return {"zxid": text(run.zxid), "count": run.count, "txns": [txn and _txn_text(txn) for txn in run.txns]}

    return {
        "members": [{"name": each.name, "epoch": each.vote.epoch, "zxid": text(each.vote.zxid)} for each in members],
        "newest": newest,
        "groups": [[member.name for member in group] for group in groups],
        "comparisons": [
            {
                "members": [found.first.name, found.second.name],
                "zxid": text(found.zxid),
                "agree": None if found.zxid is None else not found.differs,
                "znodes": list(map(value_of, found.znodes)),
                "znodes_more": found.znodes_more,
                "sessions": [{"session": hex_text(each), "timeouts_ms": ms} for each, ms in found.sessions.items()],
                "agreed_zxid": text(found.agreed_zxid),
                "differed_zxid": text(found.differed_zxid),
                "cause": run_value(found.cause),
                "tail": run_value(found.tail),
            }
            for found in comparisons
        ],
    }
