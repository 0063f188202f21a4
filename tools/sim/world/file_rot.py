"""Injects `FileRot`: flips a bit under a running server, scrubs later, and then checks that the server could start."""

from typing import Final

from tools.harness.plans.faults import SEGMENT, FileRot
from tools.sim.world.node import Node, NodeWorld
from zkstore.storage.damage import Part, Place

_RETRY_MS: Final = 100


def inject(world: NodeWorld, node: Node, fault: FileRot) -> bool:
    """Return False if there is no such file, or if the disk has a flipped bit already. Two may defeat any repair."""
    disk = node.disk
    if node.host is None or disk.rotten or disk.log.rotten:
        return False
    if fault.file in (Part.CHECKPOINT, Part.SNAPSHOT) and getattr(disk.files, fault.file) is None:
        return False
    if fault.file != SEGMENT:
        disk.rotten.add(Place(Part(fault.file)))
    elif not disk.log.rot(fault.place_permille / 1000, fault.bit):
        return False
    world.later(fault.scrub_after_ms, lambda: _scrub(world, node))
    return True


def _scrub(world: NodeWorld, node: Node) -> None:
    disk = node.disk
    if node.host is not None and not (node.is_paused or disk.condition.is_full or disk.condition.is_failing):
        disk.scrub()
        if not disk.damage.needs_checkpoint:
            world.counts["scrubs"] += 1
            checkpoint_zxid = 0 if disk.checkpoint_mark is None else disk.checkpoint_mark.zxid
            if disk.rotten or disk.log.rotten or disk.log.start[0] > checkpoint_zxid:
                node.observer.violate("code", node.server_id, 0, "could not start, though a scrub has passed")
            return
        node.take_checkpoint(with_snapshot=False)
    world.later(_RETRY_MS, lambda: _scrub(world, node))
