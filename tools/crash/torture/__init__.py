"""The nemesis's load `recipes`: worker processes use zkstore's client on real servers, under seeded faults.

    evidence         the workers' journal, and the changes in the servers' log
    actor            `Recipe`, and the `RecipeActor` that runs one under asyncio, trio or threads
    locks            lock, read-write lock, semaphore and election
    settings         a setting that two applications change
    membership       registrations, groups and service discovery
    mirrors          the mirror
    work_sharing     queue, counter, barriers and partitioner
    registry         all recipes by name
    kazoo_lock       kazoo's lock behind the same interface, to show that the checks find real violations
    worker           a process with one client and several actors
    proxy            a TCP proxy between a worker and the servers, which cuts, delays and drops traffic
    client_faults    the faults that hit a worker
    load             rounds of faults and recovery, and the final checks

Each recipe runs at a few *places* at once. A place is a znode, such as /lock-0, at which several workers have one actor
each. A *turn* is one use of the recipe by an actor. After each round of faults, every actor must complete a turn. At
the end the actors stop while their sessions stay open, and no ephemeral znode may remain.

To add a recipe, subclass `Recipe` in a file beside `locks`, and give it a row in `registry.RECIPES`:

    class Counting(Recipe):
        async def turn(self, actor: RecipeActor) -> bool:
            value = await done(actor.client.counter(f"{actor.place}/count").add(1))
            actor.note("added", value=value)
            return True

        def check(self, evidence: Evidence) -> Iterator[Violation]:
            values = [note.facts["value"] for note in evidence.noted("added")]
            if len(set(values)) < len(values):
                yield Violation("counted twice", "two actors were given the same value")

Write `await done(...)`, `async with entered(...)` and `async for ... in each(...)` around the client's calls, and
`actor.sleep` for waiting. The same lines then run with the blocking client in a thread. Try it with

    python -m tools test-ensemble --load recipes --seed 0 --recipes counter --turns 300
"""
