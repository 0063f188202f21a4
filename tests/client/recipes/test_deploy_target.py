"""A target of a group on real servers: its report, its turn, and the offers that it accepts."""

from contextlib import asynccontextmanager

import anyio
import pytest

from tests.client.recipes.mirror_servers import CLOSED, address, apache, clients, kind, shared  # noqa: F401
from tests.client.recipes.mirror_steps import run
from tests.client.recipes.offering import give_turn, offer, push, reports
from tests.waiting import until
from zkstore.client import READ_ACL, connect, digest_acl
from zkstore.client.recipes import report_group
from zkstore.client.recipes.deploy_target import AbstainError, DeployTarget
from zkstore.client.recipes.readings import Readings
from zkstore.deploy.formats import trials
from zkstore.deploy.formats.reports import Kind, Verdict
from zkstore.deploy.formats.trials import Change, TrialStep
from zkstore.errors import NoAuthError
from zkstore.model.acl import ALL, CREATE, READ, Acl

# ruff: noqa: F811


@asynccontextmanager
async def running(client, path="/t", said=None):
    target = DeployTarget(
        client, path, "/hosts", ([] if said is None else said).append, kind=Kind.FOLLOWER, folder="/live"
    )
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(target.run)
        yield target
        tasks.cancel_scope.cancel()


async def turn_of(target, writer, step=TrialStep.CHECK):
    zxid = await give_turn(writer, target.report.id, step)
    await until(lambda: target.open_turn and target.open_turn.zxid == zxid)
    return target.open_turn


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_a_target_reads_its_part_of_an_offer_and_answers_each_step(address, backend):
    async def main():
        async with clients(address) as (writer, reader, _), running(reader) as target:
            await push(writer, "/t", {"a": b"1", "old": b"1"})
            await push(writer, "/u", {"a": b"1"})
            changes = {"/t/a": b"2", "/t/old": Change.GONE, "/t/new": Change.FOLDER, "/t/new/b": b"", "/u/a": b"2"}
            await offer(writer, changes, label="two")
            for step in TrialStep:
                turn = await turn_of(target, writer, step)
                assert turn.value.step is step
                offered = await target.read_offer(turn)
                assert (offered.pushed.label, offered.values) == ("two", {"/t/a": b"2", "/t/new/b": b""})
                assert offered.changes == {
                    "/t/a": Change.FILE,
                    "/t/old": Change.GONE,
                    "/t/new": Change.FOLDER,
                    "/t/new/b": Change.FILE,
                }
                lease = await reader.session_lease()
                target.answer(turn, Verdict.PASSED)
                assert target.open_turn is None
                assert await target.is_stored_in(lease)
                assert [each.answer.turn_zxid for each in await reports(writer)] == [turn.zxid]
            await writer.delete(trials.turn_path("/hosts", target.report.id))
            await until(lambda: target.turn is None)

    run(main, backend)


@pytest.mark.parametrize(
    ("flaw", "reason"),
    [
        ("no proof", "not from the txn that last wrote its folder"),
        ("proof too high", "not from the txn that last wrote its folder"),
        ("later value", "was changed later"),
        ("later record", "not from the txn that last wrote its folder"),
        ("no value", "has been withdrawn"),
        ("closed", "may not read the offer of /t/sub/a"),
        ("other session", "not from the session that holds the trial"),
        ("ended", "has ended"),
        ("later turn", "needs a newer zkstore"),
    ],
)
def test_a_target_abstains_from_an_offer_that_it_cannot_verify(shared, flaw, reason):
    async def main():
        async with clients(shared.address) as (writer, reader, _), running(reader) as target:
            await push(writer, "/t", {})
            await push(writer, "/t/sub", {"a": b"1"})
            folders = {"no proof": [], "proof too high": ["/t"]}.get(flaw)
            trial = await offer(writer, {"/t/sub/a": b"2"}, folders=folders)
            record = trials.record_path("/hosts", trial)
            value = trials.offer_path("/hosts", trial, f"{writer._chroot.prefix}/t/sub/a")
            await give_turn(reader if flaw == "other session" else writer, target.report.id, TrialStep.CHECK, trial)
            match flaw:
                case "later value":
                    await writer.set(value, b"3")
                case "later record":
                    await writer.set(record, (await writer.get(record))[0])
                case "no value":
                    await writer.delete(value)
                case "closed":
                    await writer.set_acl(value, CLOSED)
                case "ended":
                    await writer.delete(record)
                case "later turn":
                    await writer.set(trials.turn_path("/hosts", target.report.id), b'{"version": 2}')
            await until(lambda: target.turn and (target.turn.value is None) == (flaw == "later turn"))
            with pytest.raises(AbstainError, match=reason):
                await target.read_offer(target.turn)

    run(main, "trio")


@pytest.mark.parametrize("old", ["file", "pushed folder", "empty folder", "subtree"])
def test_only_a_plain_file_may_become_a_folder_by_the_proof_of_its_parent(shared, old):
    async def main():
        async with clients(shared.address) as (writer, reader, _), running(reader) as target:
            await push(writer, "/t", {})
            if old.endswith("folder"):
                await push(writer, "/t/sub", {"b": b"1"} if old == "pushed folder" else {})
            else:
                await writer.create("/t/sub", b"1")
            if old == "subtree":
                await writer.create("/t/sub/b", b"1")
            await offer(writer, {"/t/sub": Change.FOLDER, "/t/sub/a": b"2"}, folders=["/t"])
            await give_turn(writer, target.report.id, TrialStep.CHECK)
            await until(lambda: target.turn)
            if old == "file":
                assert (await target.read_offer(target.turn)).values == {"/t/sub/a": b"2"}
            else:
                with pytest.raises(AbstainError, match="not from the txn that last wrote its folder"):
                    await target.read_offer(target.turn)

    run(main, "trio")


@pytest.mark.parametrize("kind", ["stream", "persistent", "one-shot"], indirect=True)
def test_a_new_session_repeats_the_reading_and_never_stores_an_answer_that_was_taken_back(address, shared):
    async def main():
        async with clients(address) as (writer, reader, dialler), running(reader) as target:
            await push(writer, "/t", {"a": b"1"})
            await offer(writer, {"/t/a": b"2"})
            turn = await turn_of(target, writer)
            async with reader.mirror("/t") as mirror, writer.mirror("/hosts") as group:
                await mirror.sync()
                readings, lease = Readings(mirror), await reader.session_lease()
                first = await anext(readings)
                assert await target.is_stored_in(lease)
                changes = group.changes()
                await dialler.cut()
                shared.expire(lease.session_id)
                target.answer(turn, Verdict.PASSED)
                dialler.mend()
                assert not await target.is_stored_in(lease)
                target.answer(turn, Verdict.FAILED, "it has lost its session")
                second = await anext(readings)
                assert second.snapshot.znodes == first.snapshot.znodes
                assert first.session_id == lease.session_id != second.session_id == reader.session_id
                async for change in changes:
                    assert b"passed" not in (change.znode.data or b"")
                    if b"failed" in (change.znode.data or b""):
                        break

    run(main, "trio")


def test_a_refused_report_is_not_waited_for(shared):
    async def main():
        async with clients(shared.address) as (writer, reader, _):
            await writer.create("/hosts", acl=READ_ACL)
            said = []
            async with running(reader, said=said) as target:
                assert not await target.is_stored_in(await reader.session_lease())
                assert "cannot report in /hosts" in said[0]

    run(main, "trio")


def test_a_report_in_a_new_session_has_the_present_readers_of_its_group(shared):
    async def main():
        async with clients(shared.address) as (writer, _, _):
            servers = shared.address + writer._chroot.prefix
            await writer.create("/hosts", acl=digest_acl("web", "pw") + digest_acl("old", "pw", "r"))
            async with connect(servers, auth=[("digest", b"web:pw")], renew_session=True) as web, running(web) as host:
                assert await host.is_stored_in(await web.session_lease())
                await web.set_acl("/hosts", digest_acl("web", "pw") + digest_acl("new", "pw", "r"))
                await writer.add_auth("digest", b"new:pw")
                before = await writer.children("/hosts")
                shared.expire(web.session_id)

                async def renewed():
                    return set(await writer.children("/hosts")) - set(before)

                await until(renewed)
                (name,) = await renewed()
                acl, _ = await web.get_acl(f"/hosts/{name}")
                assert set(acl) == {
                    *digest_acl("web", "pw"),
                    *digest_acl("web", "pw", "r"),
                    *digest_acl("new", "pw", "r"),
                }

    run(main, "trio")


def test_a_target_of_a_closed_path_waits_for_the_push_whose_group_admits_its_readers_but_no_stranger(shared):
    async def main():
        async with clients(shared.address) as (stranger, host, _):
            await host.add_auth("digest", b"web:pw")
            await host.create("/t", acl=(*digest_acl("web", "pw", "r"), *digest_acl("deploy", "pw", "rwa"), *READ_ACL))
            servers, said = shared.address + stranger._chroot.prefix, []
            async with running(host, said=said), connect(servers, auth=[("digest", b"deploy:pw")]) as pusher:
                await until(lambda: "the next push with --report creates it" in str(said))
                assert await stranger.exists("/hosts") is None
                assert await report_group.make_for_push(pusher, "/hosts", "/t")
                async with pusher.mirror("/hosts") as group:
                    await until(lambda: any("member_" in path for path in group.snapshot()))
                await pusher.create("/hosts/trials/offer")
                for client, path in ((stranger, "/hosts/visitor"), (host, "/hosts/trials/forged")):
                    with pytest.raises(NoAuthError):
                        await client.create(path)

    run(main, "trio")


def test_a_target_without_a_login_creates_its_group_for_a_path_that_everybody_may_read(shared):
    async def main():
        async with clients(shared.address) as (host, reader, _):
            await host.create("/t", acl=(*digest_acl("deploy", "pw", "rwa"), *READ_ACL))
            async with running(host) as target:
                assert await target.is_stored_in(await host.session_lease())
                assert len(await reader.children("/hosts")) == 1

    run(main, "trio")


def test_a_target_with_a_login_opens_no_group_for_a_path_that_may_yet_be_closed(shared):
    async def main():
        async with clients(shared.address) as (stranger, host, _):
            await host.add_auth("digest", b"web:pw")
            async with running(host) as target:
                assert not await target.is_stored_in(await host.session_lease())
                assert await stranger.exists("/hosts") is None

    run(main, "trio")


def test_a_file_has_the_version_of_its_folder_only_while_it_is_unchanged(shared):
    async def main():
        async with clients(shared.address) as (writer, reader, _), running(reader, "/t/a") as target:
            await push(writer, "/t", {"a": b"1"}, "one")
            state = {"/t/a": await writer.get("/t/a")}
            assert (await target.read_listings(state)).version_at("/t/a").label == "one"
            await push(writer, "/t", {"a": b"2"}, "two")
            assert await target.read_listings(state) is None

    run(main, "trio")


def test_a_file_that_was_never_pushed_sees_the_listing_of_its_folder(shared):
    async def main():
        async with clients(shared.address) as (writer, reader, _), running(reader, "/t/own") as target:
            await push(writer, "/t", {"a": b"1"}, "one")
            await writer.create("/t/own", b"1")
            listings = await target.read_listings({"/t/own": await writer.get("/t/own")})
            assert (listings.version_at("/t/own"), listings.has_any_in("/t")) == (None, True)

    run(main, "trio")


@pytest.mark.parametrize("is_closed", [True, False])
def test_a_file_sees_no_listing_if_its_folder_is_closed_or_has_none(shared, is_closed):
    unreadable = [Acl(ALL & ~READ, "world", "anyone")]

    async def main():
        async with clients(shared.address) as (writer, reader, _), running(reader, "/t/a") as target:
            await push(writer, "/t", {"a": b"1"}, "one")
            await (writer.set_acl("/t", unreadable) if is_closed else writer.set("/t", b""))
            listings = await target.read_listings({"/t/a": await writer.get("/t/a")})
            assert (listings.version_at("/t/a"), listings.has_any_in("/t")) == (None, False)

    run(main, "trio")


def test_the_reports_and_turns_of_others_cost_a_target_no_request(shared, monkeypatch):
    async def main():
        async with clients(shared.address) as (writer, reader, _), running(reader) as target:
            await push(writer, "/t", {"a": b"1"})
            await offer(writer, {"/t/a": b"2"})
            await turn_of(target, writer)
            assert await target.is_stored_in(await reader.session_lease())
            sent, request = [], reader._session.request

            def counted(opcode, *rest, **options):
                sent.append(opcode)
                return request(opcode, *rest, **options)

            monkeypatch.setattr(reader._session, "request", counted)
            for number in range(50):
                await writer.create("/hosts/member_", target.report.encode(), ephemeral=True, sequential=True)
                await give_turn(writer, f"other{number}", TrialStep.CHECK)
            await turn_of(target, writer, TrialStep.SWITCH)
            await reader.sync()
            assert 1 <= len(sent) <= 4

    run(main, "trio")


def test_a_follower_that_may_not_delete_its_report_stops_without_a_warning(shared, caplog):
    async def main():
        async with clients(shared.address) as (writer, reader, _):
            await writer.create("/hosts", acl=[Acl(CREATE | READ, "world", "anyone")])
            async with running(reader) as target:
                assert await target.is_stored_in(await reader.session_lease())

    run(main)
    assert "no longer maintained" not in caplog.text
