"""All recipes that can be tortured, by the names that `--recipes` takes."""

from typing import Final

from tools.crash.torture import locks, membership, mirrors, settings, work_sharing
from tools.crash.torture.actor import Recipe

RECIPES: Final[dict[str, type[Recipe]]] = {
    "lock": locks.LockRecipe,
    "read-write": locks.ReadWriteRecipe,
    "semaphore": locks.SemaphoreRecipe,
    "election": locks.ElectionRecipe,
    "setting": settings.SettingRecipe,
    "registration": membership.RegistrationRecipe,
    "group": membership.GroupRecipe,
    "service": membership.ServiceRecipe,
    "mirror": mirrors.MirrorRecipe,
    "queue": work_sharing.QueueRecipe,
    "counter": work_sharing.CounterRecipe,
    "barrier": work_sharing.BarrierRecipe,
    "double-barrier": work_sharing.DoubleBarrierRecipe,
    "partitioner": work_sharing.PartitionerRecipe,
}


def recipe_at(place: str) -> Recipe:
    """Return a new instance of the recipe that runs at a place such as /lock-0."""
    return RECIPES[place[1:].rpartition("-")[0]]()
