"""The test of a setting that two applications update. Each update increments a count and names its author."""

import json
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import astuple, dataclass
from itertools import pairwise
from typing import Any, Final

from tools.crash.torture.actor import Recipe, RecipeActor, done, each, entered
from tools.crash.torture.evidence import Evidence, Violation
from zkstore.errors import ConnectionLossError

_PAUSES_S: Final = (0, 0.002, 0.01, 0.03)
_SETTLING_S: Final = 15
_POLL_S: Final = 0.05


@dataclass(frozen=True)
class SharedValue:
    """The setting's value. `by` identifies one call of `update`."""

    count: int = 0
    by: str = ""


class SettingRecipe(Recipe):
    """No actor sees a value out of order, each update counts once, and all actors end on the last value.

    An actor keeps its setting open through all faults. So it has one long turn, and records each update as completed.
    """

    seats = 2

    async def turn(self, actor: RecipeActor) -> bool:
        path, writing = f"{actor.place}/app/value", actor.home / f"{actor.place[1:]}.{actor.seat}.writing"
        writing.touch()
        async with entered(actor.client.setting(path, SharedValue, default=SharedValue())) as setting:
            changes, number, told = each(setting.changes()), 0, -1
            while not actor.is_ending:
                number += 1
                await self._update(actor, setting, f"{actor.name}.{number}")
                await actor.sleep(actor.random.choice(_PAUSES_S))
                value = setting.value
                actor.note("saw", value=astuple(value))
                while told < value.count:
                    told = (change := await anext(changes)).count
                    actor.note("told", value=astuple(change))
            writing.unlink()
            while any(actor.home.glob(f"{actor.place[1:]}.*.writing")):
                await actor.sleep(_POLL_S)
            await self._settle(actor, setting)
        return False

    async def _update(self, actor: RecipeActor, setting: Any, name: str) -> None:
        def count_up(old: SharedValue) -> SharedValue:
            actor.stall()
            return SharedValue(old.count + 1, name)

        try:
            new = await done(setting.update(count_up))
        except ConnectionLossError:
            actor.note("in doubt")
            return
        actor.note("updated", value=astuple(new), then=setting.value.count)
        actor.note("completed")

    async def _settle(self, actor: RecipeActor, setting: Any) -> None:
        """Wait for the highest value that any actor has seen. It must arrive without an explicit read."""
        (actor.home / f"{actor.place[1:]}.{actor.seat}.{setting.value.count}.last").touch()
        give_up_s = time.monotonic() + _SETTLING_S
        while time.monotonic() < give_up_s:
            counts = [int(path.suffixes[-2][1:]) for path in actor.home.glob(f"{actor.place[1:]}.*.last")]
            if len(counts) >= self.seats and setting.value.count >= max(counts):
                break
            await actor.sleep(_POLL_S)
        actor.note("ended", value=astuple(setting.value))

    def check(self, evidence: Evidence) -> Iterator[Violation]:
        stored = [json.loads(change.data) for change in evidence.changes if change.path.endswith("/value")]
        values = [[0, ""], *([value["count"], value["by"]] for value in stored)]
        for before, after in pairwise(values):
            if after[0] != before[0] + 1:
                yield Violation("update lost", f"{after} was stored after {before}")
        for name, times in Counter(name for _, name in values).items():
            if times > 1:
                yield Violation("updated twice", f"{name} was stored {times} times")
        counts: dict[tuple[str, object], list[int]] = defaultdict(list)
        for note in evidence.notes:
            if (value := note.facts.get("value")) is None:
                continue
            if values[value[0] : value[0] + 1] != [value]:
                yield Violation("value never stored", f"{note.turn} {note.what} {value}")
            if note.what == "updated" and note.facts["then"] < value[0]:
                yield Violation("own update not shown", f"{note.turn} stored {value}, and saw {note.facts['then']}")
            if note.what == "ended" and value != values[-1]:
                yield Violation("not the last value", f"{note.turn} ended on {value}, not on {values[-1]}")
            counts[("told", note.turn) if note.what == "told" else ("saw", note.worker)].append(value[0])
        for (what, who), seen in counts.items():
            for first, second in pairwise(seen):
                if second < first + (what == "told"):
                    yield Violation("value out of order", f"{who} {what} {second} after {first}")
        ended = {note.worker for note in evidence.noted("ended")}
        for note in evidence.noted("rested"):
            if note.worker not in ended:
                yield Violation("not the last value", f"the setting of worker {note.worker} ended early")

    def stats(self, evidence: Evidence) -> dict[str, int]:
        told = evidence.noted("told")
        turns: dict[str, list[int]] = defaultdict(list)
        for note in told:
            turns[note.turn].append(note.facts["value"][0])
        return {
            "updates of a setting": len(evidence.noted("updated")),
            "updates that ended in doubt": len(evidence.noted("in doubt")),
            "values told": len(told),
            "values skipped": sum(seen[-1] - seen[0] + 1 - len(seen) for seen in turns.values()),
            "settings compared with the last value": len(evidence.noted("ended")),
        }
