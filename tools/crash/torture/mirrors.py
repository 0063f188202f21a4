"""The test of the mirror: one actor writes at full speed, and each of the others keeps a copy while its process lives.

A million changes would not fit in the journal. So a copier records a digest of each range that it has read, and the
check computes the same digest from the server's log. Changes found by comparing trees are recorded in full.

    python -m tools test-ensemble --load recipes --recipes mirror --copies 1 --clients 4 --turns 2800 --turns-a-round 40
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final
from zlib import crc32

import anyio

from tools.crash.torture.actor import Recipe, RecipeActor, done, each, entered
from tools.crash.torture.evidence import CREATED, DELETED, SET, Evidence, Violation
from tools.harness.servers.under_test import parse_memory
from zkstore.errors import ClientError, NodeExistsError, RequestError

GROWTH_MIB_MAX: Final = 100
"""The most that a copier's process may grow. The copy itself is only a few hundred small znodes."""

_LANES: Final = 16
_REQUESTS_A_LANE: Final = 3
_NAMES: Final = (*(f"n{number}" for number in range(27)), "e0", "e1", "e2")
_SIZES: Final = (1, 1, 3, 20, 60, 120)
_KINDS: Final = {"created": CREATED, "changed": SET, "deleted": DELETED}
_PAUSE_S: Final = 0.2
_LAST_LAP: Final = b"last"


def digest_of_changes(changes: Iterable[tuple[int, str, str, bytes]]) -> int:
    """Return a digest that depends on the order, except among adjacent deletions: ephemerals go in any order."""
    digest = position = 0
    for zxid, what, path, data in changes:
        position += what != DELETED
        digest += crc32(data, crc32(f"{position} {zxid} {what} {path}".encode()))
    return digest


def digest_of_tree(tree: Mapping[str, bytes]) -> int:
    """Return a digest of the paths and their data."""
    return sum(crc32(data, crc32(path.encode())) for path, data in tree.items())


class MirrorRecipe(Recipe):
    """A mirror delivers each change once and in order, and its copy is the tree at one zxid.

    An actor has one long turn, and records each of the writer's laps as completed.
    """

    seats = 4

    def __init__(self) -> None:
        self._present: dict[str, set[str]] = {}

    async def turn(self, actor: RecipeActor) -> bool:
        await (self._copy(actor) if actor.seat else self._write(actor))
        return False

    # --- the writer -------------------------------------------------------------------------------

    async def _write(self, actor: RecipeActor) -> None:
        client, lanes = actor.client, [f"{actor.place}/lane-{number}" for number in range(_LANES)]
        if any(not name.startswith(("mirror-", "zookeeper")) for name in await done(client.children("/"))):
            del lanes[1:]  # Other recipes are running too, and need their share of the CPU.
        while True:
            is_last = actor.is_ending
            if actor.is_thread:
                for lane in lanes:
                    await self._write_lane(actor, lane)
            else:
                async with anyio.create_task_group() as tasks:
                    for lane in lanes:
                        tasks.start_soon(self._write_lane, actor, lane)
            with suppress(ClientError, RequestError):
                for lane in lanes if is_last else ():
                    for name in await done(client.children(lane)):
                        if name.startswith("e"):
                            await done(client.delete(f"{lane}/{name}"))
                await done(client.set(actor.place, _LAST_LAP if is_last else actor.random.randbytes(8)))
                if is_last:
                    return
                actor.note("completed")
            await actor.sleep(_PAUSE_S)

    async def _write_lane(self, actor: RecipeActor, lane: str) -> None:
        client, random = actor.client, actor.random
        with suppress(ClientError, RequestError):  # After an error the state is unknown, so the next call rereads it.
            if (present := self._present.pop(lane, None)) is None:
                with suppress(NodeExistsError):
                    await done(client.create(lane))
                present = set(await done(client.children(lane)))
            for size in random.choices(_SIZES, k=_REQUESTS_A_LANE):
                target = client if size == 1 else client.transaction()
                if size > 1 and random.random() < 0.02:
                    for path in (*(f"{lane}/{name}" for name in sorted(present)), lane):
                        target.delete(path)
                    target.create(lane)
                    present.clear()
                for name in random.choices(_NAMES, k=size):
                    path, data = f"{lane}/{name}", random.randbytes(24)
                    if name not in present:
                        call = target.create(path, data, ephemeral=name.startswith("e"))
                        present.add(name)
                    elif random.random() < 0.3:
                        call = target.delete(path)
                        present.remove(name)
                    else:
                        call = target.set(path, data)
                await done(call if size == 1 else target.commit())
            self._present[lane] = present

    # --- the copiers ------------------------------------------------------------------------------

    async def _copy(self, actor: RecipeActor) -> None:
        tree: dict[str, bytes] = {}
        stretch: list[tuple[int, str, str, bytes]] = []
        compared: list[tuple[str, int, int]] = []
        after = zxid = -1
        async with entered(actor.client.mirror(actor.place)) as mirror:
            began_exact, is_due = mirror.is_exact, False
            async for change in each(mirror.changes()):
                what, path, data = _KINDS[change.kind.value], change.path, change.znode.data or b""
                if change.zxid < zxid or (path in tree) == (what == CREATED):
                    actor.note("unfitting", text=f"{change} came after {zxid:#x}")
                zxid = change.zxid
                if what == DELETED:
                    tree.pop(path, None)
                    data = b""
                else:
                    tree[path] = data
                if change.is_initial:
                    after = zxid
                elif change.is_exact:
                    stretch.append((zxid, what, path, data))
                elif what != DELETED:
                    compared.append((path, change.znode.stat.mzxid, crc32(data)))
                is_due |= path == actor.place
                if not (is_due and change.is_last):
                    continue
                if began_exact:
                    actor.note("read", after=after, zxid=zxid, count=len(stretch), digest=digest_of_changes(stretch))
                if compared:
                    actor.note("compared", versions=compared)
                after, is_due, stretch, compared = zxid, False, [], []
                _note_moment(actor, mirror)
                if tree[actor.place] == _LAST_LAP:
                    break
                actor.note("completed")
                actor.stall()
            await done(mirror.sync())
            served = await _subtree(actor.client, actor.place)
            copied = {path: tuple(znode) for path, znode in mirror.items()}
            wrong = [path for path in served.keys() | copied.keys() if served.get(path) != copied.get(path)]
            actor.note("ended", wrong=sorted(wrong), digest=digest_of_tree(tree))

    # --- the checks -------------------------------------------------------------------------------

    def check(self, evidence: Evidence) -> Iterator[Violation]:
        for note in evidence.noted("unfitting"):
            yield Violation("change out of order", f"{note.turn}: {note.facts['text']}")
        yield from _check_stretches(evidence)
        yield from _check_compared(evidence)
        yield from _check_moments(evidence)
        if (growth_mib := _growth_mib(evidence)) > GROWTH_MIB_MAX:
            yield Violation("memory not bounded", f"a copier has grown by {growth_mib} MiB")

    def stats(self, evidence: Evidence) -> dict[str, int]:
        return {
            "changes to mirror": len(evidence.changes),
            "changes read exactly": sum(note.facts["count"] for note in evidence.noted("read")),
            "changes found by comparing": sum(len(note.facts["versions"]) for note in evidence.noted("compared")),
            "moments of copies checked": sum(note.facts["zxid"] >= 0 for note in evidence.noted("held")),
            "copies compared at the end": len(evidence.noted("ended")),
            "MiB that a copier grew at most": _growth_mib(evidence),
        }


def _note_moment(actor: RecipeActor, mirror: Any) -> None:
    zxid, is_whole = mirror.zxid, mirror.is_of_one_moment
    digest = digest_of_tree({path: znode.data or b"" for path, znode in mirror.items()})
    # In a thread, the mirror can advance while it is being read.
    is_whole &= mirror.is_of_one_moment and mirror.zxid == zxid
    resident_mib = round(parse_memory(Path("/proc/self/status").read_text()).resident_mib)
    actor.note("held", zxid=zxid if is_whole else -1, digest=digest, resident_mib=resident_mib)


async def _subtree(client: Any, top: str) -> dict[str, tuple[Any, ...]]:
    found, paths = {}, [top]
    for path in paths:
        found[path] = _, stat = tuple(await done(client.get(path)))
        if stat.num_children:
            paths += [f"{path}/{name}" for name in await done(client.children(path))]
    return found


def _check_stretches(evidence: Evidence) -> Iterator[Violation]:
    zxids = [change.zxid for change in evidence.changes]
    for note in evidence.noted("read"):
        after, zxid, count = note.facts["after"], note.facts["zxid"], note.facts["count"]
        logged = evidence.changes[bisect_right(zxids, after) : bisect_right(zxids, zxid)]
        digest = digest_of_changes((one.zxid, one.what, one.path, one.data) for one in logged)
        if (count, note.facts["digest"]) != (len(logged), digest):
            text = (
                f"{note.turn} read {count} changes after {after:#x} up to {zxid:#x}; the log has {len(logged)} others"
            )
            yield Violation("changes differ from the log", text)


def _check_compared(evidence: Evidence) -> Iterator[Violation]:
    """Check that each version was really written, and came once and in order. Versions may be skipped."""
    if not (notes := evidence.noted("compared")):
        return
    written = {(one.path, one.zxid, crc32(one.data)) for one in evidence.changes if one.what != DELETED}
    newest: dict[tuple[str, str], int] = {}
    for note in notes:
        for path, mzxid, crc in note.facts["versions"]:
            if (path, mzxid, crc) not in written:
                yield Violation("version never written", f"{note.turn}: {path} as of {mzxid:#x}")
            if mzxid <= newest.get((note.turn, path), 0):
                yield Violation("change out of order", f"{note.turn}: {path} as of {mzxid:#x} came late or twice")
            newest[note.turn, path] = mzxid


def _check_moments(evidence: Evidence) -> Iterator[Violation]:
    tree: dict[str, bytes] = {}
    changes, at = evidence.changes, 0
    moments = [(note.facts["zxid"], note.turn, note.facts["digest"]) for note in evidence.noted("held")]
    for note in evidence.noted("ended"):
        moments.append((changes[-1].zxid, note.turn, note.facts["digest"]))
        if note.facts["wrong"]:
            yield Violation("copy differs from the server", f"{note.turn}: at {note.facts['wrong'][:5]}")
    for zxid, turn, digest in sorted(moment for moment in moments if moment[0] >= 0):
        while at < len(changes) and (change := changes[at]).zxid <= zxid:
            at += 1
            if change.what == DELETED:
                del tree[change.path]
            else:
                tree[change.path] = change.data
        if digest != digest_of_tree(tree):
            yield Violation("copy of no moment", f"{turn}: its copy is not the tree as of {zxid:#x}")


def _growth_mib(evidence: Evidence) -> int:
    sizes: dict[str, list[int]] = defaultdict(list)
    for note in evidence.noted("held"):
        sizes[note.turn].append(note.facts["resident_mib"])
    return max((max(mib) - mib[0] for mib in sizes.values()), default=0)
