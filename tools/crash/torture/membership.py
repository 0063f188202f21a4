"""Tests of registrations, groups and service discovery: no member is registered twice, and views show real data.

A member's data is its turn's name and a number that grows with each update. So the server's log shows who owns each
znode, and what a view may show at each zxid.
"""

import math
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

from tools.crash.torture.actor import Recipe, RecipeActor, done, entered
from tools.crash.torture.evidence import CREATED, DELETED, Evidence, Violation
from zkstore.client.recipes.service_formats import read_instance
from zkstore.errors import NodeExistsError

_IMPATIENT: Final = 0.1
_WORK_S: Final = (0, 0.005, 0.02, 0.1, 0.4)


class GroupRecipe(Recipe):
    """Members with sequential znodes join, update their data, read the group and leave."""

    may_be_broken = True

    def join(self, actor: RecipeActor, path: str, text: str) -> Any:
        """Return the context manager that registers a member."""
        return actor.client.group(path).join(text.encode())

    def update(self, member: Any, text: str) -> Any:
        """Change a member's text."""
        return member.update(text.encode())

    def view(self, actor: RecipeActor, path: str) -> Any:
        """Return the context manager that provides a view of the members."""
        return actor.client.group(path)

    def text_of(self, value: Any) -> str:
        """Return the text in a znode's data, or in a value of the view."""
        return str(value.decode())

    async def turn(self, actor: RecipeActor) -> bool:
        random, path = actor.random, f"{actor.place}/members"
        with actor.cancelled_after(random.uniform(0, 0.05) if random.random() < _IMPATIENT else math.inf):
            with suppress(NodeExistsError):
                async with (
                    entered(self.view(actor, path)) as view,
                    entered(self.join(actor, path, f"{actor.name} 0")) as member,
                ):
                    for number in range(1, random.randint(2, 4)):
                        await actor.sleep(random.choice(_WORK_S))
                        actor.stall()
                        await done(self.update(member, f"{actor.name} {number}"))
                        actor.note("updated", text=f"{actor.name} {number}")
                        await done(view.sync())
                        actor.note("saw", members={name: self.text_of(value) for name, value in view.items()})
            return True
        return False  # type: ignore[unreachable]  # It was cancelled.

    def check(self, evidence: Evidence) -> Iterator[Violation]:
        present: dict[str, tuple[str, int]] = {}  # the turn and session of each znode, by name
        latest: dict[str, int] = {}  # the latest update's number, by turn
        versions: set[tuple[str, str]] = set()
        members = {change.session_id for change in evidence.changes if change.is_ephemeral}
        broken: set[int] = set()  # Sessions whose znode the operator deleted. Their next write may hit its successor.
        for change in evidence.changes:
            parent, _, name = change.path.rpartition("/")
            if parent != f"{evidence.place}/members":
                continue
            if change.what == DELETED:
                turn, owner = present.pop(name, ("", change.session_id))
                if change.session_id not in members:
                    broken.add(owner)
                elif owner != change.session_id and change.session_id not in broken:
                    yield Violation("name stolen", f"another member deleted {turn}'s {name} at {change.zxid:#x}")
                continue
            text = self.text_of(change.data)
            turn, _, number = text.rpartition(" ")
            versions.add((name, text))
            if change.what == CREATED:
                if any(each == turn for each, _ in present.values()):
                    yield Violation("registered twice", f"{turn} has a second znode, {name}, at {change.zxid:#x}")
                present[name] = turn, change.session_id
                broken.discard(change.session_id)
            elif present.get(name) != (turn, change.session_id) and change.session_id not in broken:
                yield Violation("another's znode written", f"{turn} wrote to {name} at {change.zxid:#x}")
            if int(number) < latest.get(turn, 0):
                yield Violation("data went back", f"{text} was written after {latest[turn]}")
            latest[turn] = int(number)
        texts = {text for _, text in versions}
        for note in evidence.noted("updated"):
            if note.facts["text"] not in texts:
                yield Violation("update lost", f"the log lacks {note.facts['text']}")
        for note in evidence.noted("saw"):
            for name, text in note.facts["members"].items():
                if (name, text) not in versions:
                    yield Violation("member made up", f"{note.turn} saw {text} in {name}, which the log lacks")

    def stats(self, evidence: Evidence) -> dict[str, int]:
        sessions: dict[str, set[int]] = {}
        for change in evidence.changes:
            if change.what == CREATED and change.is_ephemeral:
                sessions.setdefault(self.text_of(change.data).rpartition(" ")[0], set()).add(change.session_id)
        return {
            "updates of members": len(evidence.noted("updated")),
            "members that came back in a new session": sum(len(each) > 1 for each in sessions.values()),
        }


class RegistrationRecipe(GroupRecipe):
    """All actors of a place compete for the same name, and none may take it from another."""

    def join(self, actor: RecipeActor, path: str, text: str) -> Any:
        return actor.client.register(f"{path}/one", text.encode(), timeout_ms=actor.random.choice((0, None, None)))


class ServiceRecipe(GroupRecipe):
    """Instances in a serverset, whose znodes are replaced by each update."""

    def join(self, actor: RecipeActor, path: str, text: str) -> Any:
        return actor.client.announce(path, "localhost", 80, metadata={"text": text})

    def update(self, member: Any, text: str) -> Any:
        return member.update(metadata={"text": text})

    def view(self, actor: RecipeActor, path: str) -> Any:
        return actor.client.discover(path)

    def text_of(self, value: Any) -> str:
        return str((read_instance("", value) if isinstance(value, bytes) else value).metadata["text"])
