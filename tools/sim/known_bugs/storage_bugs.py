"""Known bugs in how a server treats files that rot."""

from dataclasses import replace
from random import Random

from tools.harness.plans.case import Case
from tools.harness.plans.faults import FileRot
from tools.sim.known_bugs import biased_plans
from tools.sim.known_bugs.mutant import Patches, mutant
from tools.sim.world.disk import SimulatedDisk
from zkstore.storage.damage import Part


def _rotting_checkpoints(case: Case, random: Random) -> Case:
    """Make servers take checkpoints and restart from them, while those rot and no scrub comes."""
    case = biased_plans.checkpoints(case, random)
    rot = [
        FileRot(
            at_ms=at_ms,
            server=random.choice(case.voters),
            file=Part.CHECKPOINT,
            place_permille=0,
            bit=0,
            scrub_after_ms=case.calm_ms,
        )
        for at_ms in range(2_000, case.calm_ms, 500)
    ]
    return replace(case, faults=tuple(sorted((*case.faults, *rot), key=lambda fault: fault.at_ms)))


@mutant(
    "damage is copied into the snapshots",
    origin="zkstore 0.4.0",
    violates={"code"},
    seeds_max=10,
    bias=_rotting_checkpoints,
)
def unchecked_snapshot(patches: Patches) -> None:
    """A bit flipped in the checkpoint, and each snapshot copied it under a fresh checksum. The intact snapshots and the
    log were purged, and the server never started again.
    """

    patches.set(SimulatedDisk, "check_new_snapshot", lambda self: None)
