"""The torture of recipes: worker processes use zkstore's client on real servers, through faults that a seed chooses.

    evidence         what workers noted, and what the servers' log says
    actor            `Recipe`, and the `RecipeActor` that carries one out under asyncio, trio or threads
    locks            lock, read-write lock, semaphore and election, with their promises
    settings         a setting that two applications change, with its promises
    mirrors          the mirror, with its promises
    work_sharing     queue, counter, barriers and partitioner
    registry         all recipes by name
    kazoo_lock       kazoo's lock behind the same calls, to show that the checks find what they look for
    worker           a process with one client and several actors
    proxy            stands between a worker and the servers, and cuts, delays and loses
    servers          one or three servers, of zkstore or of Apache
    fault_injection  the table of faults
    run              rounds of faults and calm, up to the verdict

Each recipe is played at a few places at once. A place is a znode, such as /lock-0, at which several workers have an
actor each. After each round of faults, every actor must complete a turn. At the end the actors rest while their
sessions stay open, and no ephemeral znode may remain.

To add a recipe, subclass `Recipe` in a file beside `locks`, and give it a row in `registry.RECIPES`:

    class Counting(Recipe):
        async def turn(self, actor: RecipeActor) -> bool:
            value = await done(actor.client.counter(f"{actor.place}/count").add(1))
            actor.note("added", value=value)
            return True

        def check(self, evidence: Evidence) -> Iterator[BrokenPromise]:
            values = [note.facts["value"] for note in evidence.noted("added")]
            if len(set(values)) < len(values):
                yield BrokenPromise("counted twice", "two actors were given the same value")

Write `await done(...)`, `async with entered(...)` and `async for ... in each(...)` around the client's calls, and
`actor.sleep` for waiting. The same lines then run with the blocking client in a thread. Try it with

    python tools/torture.py --recipes counter --turns 300
"""
