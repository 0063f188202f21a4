"""Keeps a claim, such as a lock, until its block has ended and the jobs that it gave to threads have returned.

The program hardly waits for that, because a thread may only be woken by the code after the block or `close`.

counting         the blocks and jobs of one claim
asyncio_hooks    counts the jobs that asyncio and anyio give to threads
trio_hooks       the same under trio
session_jobs     the claims of one session, which the session asks before it closes
resumed_session  keeps the session of a closed client alive for its claims, in a thread
"""
