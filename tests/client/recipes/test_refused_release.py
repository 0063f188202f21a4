"""A client that may no longer delete its znode gives up its session, so that the others can go on."""

from contextlib import suppress

import anyio
import pytest

from tests.client.recipes.running import both_loops, one_loop, port  # noqa: F401
from zkstore.client import OPEN_ACL, READ_ACL, digest_acl
from zkstore.client.recipes import protected
from zkstore.errors import LockLostError, NoAuthError

ADMIN = digest_acl("admin", "pw")


@pytest.fixture(autouse=True)
def short_pause(monkeypatch):
    monkeypatch.setattr(protected, "_REFUSED_RELEASE_S", 0.01)


async def revoke(harness, path):
    await harness.admin.add_auth("digest", b"admin:pw")
    await harness.admin.set_acl(path, ADMIN + READ_ACL)


@both_loops
async def test_the_next_holder_gets_the_lock_after_the_other_locks_have_stopped(harness):
    worker = await harness.client(timeout_ms=2_000)
    with pytest.raises(LockLostError):
        async with worker.lock("/other"):
            with pytest.raises(NoAuthError, match="will give up its session"):
                async with worker.lock("/lock"):
                    await revoke(harness, "/lock")
            await anyio.sleep_forever()
    async with harness.admin.lock("/lock"), worker.lock("/other"):
        assert len(await harness.contenders()) == 1


@one_loop
async def test_a_refusal_that_ends_at_once_costs_no_session(harness):
    worker = await harness.client()
    async with worker.lock("/other") as other:
        with pytest.MonkeyPatch.context() as patch:
            mended = anyio.Event()
            patch.setattr(protected.anyio, "sleep", lambda _: mended.wait())
            with pytest.raises(NoAuthError):
                async with worker.lock("/lock"):
                    await revoke(harness, "/lock")
            await harness.admin.set_acl("/lock", OPEN_ACL)
            mended.set()
        await harness.until_contenders(0)
        other.check()


@one_loop
async def test_an_item_that_cannot_be_given_back_goes_to_the_next_consumer(harness):
    worker = await harness.client(timeout_ms=2_000)
    await worker.queue("/jobs").put(b"job")
    with suppress(NoAuthError):
        async with worker.queue("/jobs").take() as item:
            await revoke(harness, item.znode.rpartition("/")[0])
    async with harness.admin.queue("/jobs").take() as item:
        assert item.data == b"job"


@one_loop
async def test_a_member_that_cannot_leave_a_barrier_does_not_stay_in_it(harness):
    worker = await harness.client(timeout_ms=2_000)
    async with anyio.create_task_group() as group:
        group.start_soon(worker.double_barrier("/gate", 2).__aenter__)
        await harness.until_contenders(1, "/gate")
        await revoke(harness, "/gate")
        group.cancel_scope.cancel()
    await harness.until_contenders(0, "/gate")
