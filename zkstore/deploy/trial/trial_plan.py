"""What a trial decides: whom it waits for, who is asked, who switches next, and when it stops. It does no I/O.

A trial asks in rounds. In the first, all targets whose files change check the offer. In each later one, a wave of the
followers that have passed the check switches to it. This is what counts of a target that was asked:

    it                  a program     a follower that checks     a follower that switches
    passes              vouches       waits for its wave         vouches
    abstains            is left out   is left out                is left out
    fails               STOP          STOP                       STOP
    fails, as before    is left out if a target with the same path has passed that step; otherwise STOP
    leaves the group    is ignored    is ignored                 STOP, unless it has passed
    is silent too long  is left out   fails                      fails

A trial also stops once fewer targets remain than a path needs, and if nobody has passed a file that targets follow.
The followers then go back in the same waves, the last one first. All paths here include any chroot.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from zkstore.deploy.formats import reports
from zkstore.deploy.formats.reports import Answer, Kind, Report, Verdict
from zkstore.deploy.formats.trials import TrialStep
from zkstore.model.text_paths import ancestors, is_within, overlap

type Targets = Mapping[str, Report]
"""The present reports of a group, by their ids. One without an id has some other unique key."""

type Counts = Mapping[str, int]
"""How many targets each of some paths needs."""

AT_ONCE: Final = "to write without a trial, add --at-once"

_SILENT: Final = "it has not answered within --timeout"
# No server tells a host of a turn that it may not read.
_SILENT_AT_CHECK: Final = f"{_SILENT}; it is busy, or may not read `trials` in its group"


class Ask(NamedTuple):
    """Give these targets a turn, and call `Rounds.note_turns`."""

    step: TrialStep
    targets: list[Report]


class Wait(NamedTuple):
    """Somebody has not answered yet."""


class Commit(NamedTuple):
    """The trial has passed."""


class Stop(NamedTuple):
    reasons: list[str]


type Decision = Ask | Wait | Commit | Stop


class Shortage(NamedTuple):
    path: str
    present: int
    needed: int


def head_count(targets: Iterable[Report], path: str) -> int:
    """Return how many of the targets `--wait` counts for a path."""
    return reports.head_count(
        each
        for each in targets
        if is_within(each.path, path) or (each.kind is Kind.FOLLOWER and is_within(path, each.path))
        if not _is_locked_out(each)
    )


def shortage(targets: Collection[Report], counts: Counts) -> Shortage | None:
    """Return the first path that has too few targets."""
    for path, needed in sorted(counts.items()):
        if (present := head_count(targets, path)) < needed:
            return Shortage(path, present, needed)
    return None


def concerned(targets: Iterable[Report], changed: Collection[str]) -> list[Report]:
    """Return the targets whose own files change. A program has only the one at its path."""
    above = {folder for path in changed for folder in ancestors(path)}
    return [
        each
        for each in targets
        if each.path in changed or (each.kind is Kind.FOLLOWER and each.path in above)
        if not _is_locked_out(each)
    ]


def _is_locked_out(target: Report) -> bool:
    """Return whether a follower has a problem before its first attempt.

    It is then not allowed to read its path, and would never answer.
    """
    if not target.id or target.kind is not Kind.FOLLOWER:
        return False
    has_made_attempt = target.session_id != 0
    return bool(target.problem) and not has_made_attempt


def must_queue(top: str, earlier_top: str, targets: Targets) -> bool:
    """Return whether two pushes share a path or a target. A target has only one turn at a time."""
    return overlap(top, earlier_top) or any(
        each.kind is Kind.FOLLOWER and is_within(top, each.path) and is_within(earlier_top, each.path)
        for each in targets.values()
    )


def next_wave(waiting: Sequence[Report], passed: Sequence[Report], everybody: Sequence[Report]) -> list[Report]:
    """Choose as many as have passed, but at least one and at most a quarter: of all, and of each followed path."""
    passed_at = Counter(each.path for each in passed)
    room_at = {path: _wave_size(passed_at[path], total) for path, total in Counter(e.path for e in everybody).items()}
    room = _wave_size(len(passed), len(everybody))
    wave: list[Report] = []
    for each in sorted(waiting, key=lambda each: passed_at[each.path] > 0):  # A path that nobody has tried goes first.
        if room_at[each.path] and len(wave) < room:
            room_at[each.path] -= 1
            wave.append(each)
    return wave


def _wave_size(passed: int, total: int) -> int:
    return max(1, min(passed, total // 4))


class _StepAnswers:
    """The targets that were asked for one step, by their ids, and what they have answered."""

    def __init__(self) -> None:
        self.asked: dict[str, Report] = {}
        self.zxids: dict[str, int] = {}
        self.answers: dict[str, Answer] = {}

    def hear(self, targets: Targets) -> None:
        """Take each target's newest answer to its turn. An answer outlasts its target."""
        for key, zxid in self.zxids.items():
            if key in targets and (answer := targets[key].answer) and answer.turn_zxid == zxid:
                self.answers[key] = answer

    def silent(self, targets: Targets) -> list[Report]:
        return [each for key, each in self.asked.items() if key in targets and key not in self.answers]

    def with_verdict(self, verdict: Verdict) -> list[Report]:
        return [
            each for key, each in self.asked.items() if key in self.answers and self.answers[key].verdict is verdict
        ]

    def objections(self, *, is_round_over: bool) -> list[str]:
        """Return the failures that speak against the push.

        A target that was failing before is excused if another one passes with the same path. That can still happen
        until the round is over.
        """
        vouched = {each.path for each in self.with_verdict(Verdict.PASSED)}
        found = []
        for each in self.with_verdict(Verdict.FAILED):
            answer = self.answers[each.id]
            if not answer.was_failing:
                found.append(f"{each.name}: {answer.reason}")
            elif is_round_over and each.path not in vouched:
                found.append(f"{each.name}: {answer.reason} (it was failing before, too)")
        return found


class Rounds:
    """The decisions of one trial, which changes the `changed` paths, and needs the `counts` of targets.

    Call `decide` at the start, after `note_turns`, and whenever the targets change, until it commits or stops.

    Attributes:
        waves: the followers that were asked to switch.
        left_out: a sentence on each target that neither passes nor stops the trial, after its round.
    """

    def __init__(self, changed: Collection[str], counts: Counts) -> None:
        self._changed = changed
        self._counts = counts
        self._following: list[Report] = []
        self._checks = _StepAnswers()
        self._switches = _StepAnswers()
        self._step: TrialStep | None = None
        self._programs: dict[str, Report] = {}
        self._sent_back: set[str] = set()
        self._awaited: set[str] = set()  # those of them that the next wave waits for
        self.waves: list[list[Report]] = []
        self.left_out: dict[str, str] = {}

    def decide(self, targets: Targets, *, is_overdue: bool = False) -> Decision:
        """`is_overdue` says that the time for the present round is over."""
        self._checks.hear(targets)
        self._switches.hear(targets)
        turns = self._turns_of(self._step)
        if is_overdue:
            self._fail_silent_followers(turns, targets)
        silent = turns.silent(targets)
        if reasons := [*turns.objections(is_round_over=is_overdue or not silent), *self._losses(targets)]:
            return Stop(list(dict.fromkeys(reasons)))  # A program's workers all say the same.
        if silent and not is_overdue:
            return Wait()
        self._leave_out(turns, silent)
        decision = self._next_round(targets)
        if isinstance(decision, Commit) and (reasons := self._omissions()):
            return Stop([*reasons, AT_ONCE])
        return decision

    def note_turns(self, targets: Iterable[Report], zxid: int) -> None:
        """Note that these targets of the last `Ask` got their turns in the txn `zxid`."""
        self._turns_of(self._step).zxids |= {each.id: zxid for each in targets}

    def _turns_of(self, step: TrialStep | None) -> _StepAnswers:
        return self._switches if step is TrialStep.SWITCH else self._checks

    def _fail_silent_followers(self, turns: _StepAnswers, targets: Targets) -> None:
        """Answer for them. A host whose command always hangs is then excused like one whose command always fails."""
        for each in turns.silent(targets):
            if each.kind is Kind.FOLLOWER:
                check = self._checks.answers.get(each.id)
                reason, was_failing = (_SILENT, check.was_failing) if check else (_SILENT_AT_CHECK, bool(each.problem))
                turns.answers[each.id] = Answer(turns.zxids[each.id], Verdict.FAILED, reason, was_failing)

    def _losses(self, targets: Targets) -> list[str]:
        unproven = self._switches.asked.keys() - self._passed() - targets.keys()
        gone = [self._switches.asked[key] for key in sorted(unproven)]
        found = [f"{each.name} has left the group in its trial" for each in gone]
        present = targets.values()
        self._programs |= {each.id: each for each in present if each.kind is Kind.PROGRAM}  # Workers come and go.
        followers = [each for each in present if each.kind is Kind.FOLLOWER]
        if short := shortage([*followers, *self._programs.values()], self._counts):
            found.append(f"only {short.present} of {short.needed} hosts remain")
        return found

    def _passed(self) -> set[str]:
        return {each.id for each in self._switches.with_verdict(Verdict.PASSED)}

    def _omissions(self) -> list[str]:
        """Describe the targets that would get a file which nobody has tried."""
        skipped = concerned(self._following, set(self.untried()))
        found = [f"no host of {path} has tried it" for path in sorted({each.path for each in skipped})]
        return found + [f"{each.name} takes no part in trials; upgrade it" for each in skipped if not each.id]

    def _leave_out(self, turns: _StepAnswers, silent: list[Report]) -> None:
        for each in turns.with_verdict(Verdict.FAILED):
            reason = turns.answers[each.id].reason
            self.left_out[each.id] = f"{each.name} is left out, as it was failing before: {reason}"
        for each in turns.with_verdict(Verdict.ABSTAINS):
            self.left_out[each.id] = f"{each.name} is left out: {turns.answers[each.id].reason}"
        for each in silent:
            self.left_out[each.id] = f"{each.name} is left out: {_SILENT}"

    def _next_round(self, targets: Targets) -> Ask | Commit:
        if self._step is None:
            self._following = concerned(targets.values(), self._changed)
            return self._ask(TrialStep.CHECK, [each for each in self._following if each.id])
        everybody = [each for each in self._checks.with_verdict(Verdict.PASSED) if each.kind is Kind.FOLLOWER]
        waiting = [each for each in everybody if each.id in targets and each.id not in self._switches.asked]
        # The failure of a host that was failing before says little about the offer, so such hosts go last.
        well = [each for each in waiting if not self._checks.answers[each.id].was_failing]
        wave = next_wave(well or waiting, self._switches.with_verdict(Verdict.PASSED), everybody)
        if wave:
            self.waves.append(wave)
        return self._ask(TrialStep.SWITCH, wave)

    def _ask(self, step: TrialStep, targets: list[Report]) -> Ask | Commit:
        if not targets:
            return Commit()
        self._step = step
        self._turns_of(step).asked |= {each.id: each for each in targets}
        return Ask(step, targets)

    # --- after the end ----------------------------------------------------------------------------

    def untried(self) -> list[str]:
        """Return the changed paths that no program has parsed, and that no follower has run."""
        parsed = {each.path for each in self._checks.with_verdict(Verdict.PASSED) if each.kind is Kind.PROGRAM}
        run = {each.path for each in self._switches.with_verdict(Verdict.PASSED)}
        return [path for path in self._changed if path not in parsed and run.isdisjoint((path, *ancestors(path)))]

    def next_to_go_back(self, targets: Targets, *, is_overdue: bool = False) -> list[Report] | None:
        """After a stop, return the followers whose turns must end now, or None once no such turn is left.

        One that fails, or has not answered, loses nothing by going back at once.
        """
        self._switches.hear(targets)
        away = self._away(targets)
        if not (left := away - self._sent_back):
            return None
        self._awaited = set() if is_overdue else self._awaited & away
        due = left - self._passed()
        if not (due or self._awaited):
            due = next(ids for wave in reversed(self.waves) if (ids := left & {each.id for each in wave}))
        self._sent_back |= due
        self._awaited |= due
        return [targets[key] for key in sorted(due)]

    def are_back(self, targets: Targets) -> bool:
        """Return whether each follower that was asked to switch has ended its turn, or has left."""
        return not self._away(targets)

    def stragglers(self, targets: Targets) -> list[str]:
        """Describe each follower that was asked to switch, and is not known to be well on the stored files again."""
        found = []
        # A follower that fails its turn goes back to its previous copy. One that has passed leaves the trial's files
        # only by applying the stored ones again, which can fail.
        passed = self._passed()
        for key, before in self._switches.asked.items():
            now = targets.get(key)
            if now is None:
                found.append(f"{before.name} has left, and may still run the trial's files")
            elif self._is_in_turn(now):
                found.append(f"{before.name} has not gone back yet")
            elif now.problem and key in passed and now.runs != before.runs:
                found.append(f"{before.name} may still run the trial's files, and fails: {now.problem}")
            elif now.problem:
                found.append(f"{before.name} has gone back, but fails: {now.problem}")
        return found

    def _away(self, targets: Targets) -> set[str]:
        return {key for key in self._switches.asked if key in targets and self._is_in_turn(targets[key])}

    def _is_in_turn(self, target: Report) -> bool:
        """Return whether the target is still in a turn of this trial. An answer to a later turn is for another push."""
        last_zxid = self._switches.zxids.get(target.id) or self._checks.zxids[target.id]
        return target.answer is not None and target.answer.turn_zxid <= last_zxid
