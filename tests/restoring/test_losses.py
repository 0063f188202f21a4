"""A restore hides no loss: of sequence numbers, or of a value in a container."""

import json
from urllib.parse import parse_qsl

import pytest

from tests.restoring.records import znode
from tests.web.in_process import live_web_ui
from zkstore.admin.commands import transfers
from zkstore.client import connect
from zkstore.control import live_plans
from zkstore.errors import NoAuthError
from zkstore.limits import FRAME_BYTES_MAX
from zkstore.model.record import CONTAINER_OWNER, Extras, children_ever, with_extras
from zkstore.net.http.messages import Request
from zkstore.net.locality import Locality
from zkstore.restoring import containers, counters, executor, planner, scheduling, sending
from zkstore.restoring.planner import RecordChange

pytestmark = pytest.mark.trio


def container(record):
    return with_extras(record, Extras(CONTAINER_OWNER, planner.own_acl(record)))


def creating(wanted):
    return planner.plan(RecordChange(path, None, record) for path, record in wanted.items())


@pytest.mark.parametrize(
    ("parent", "bytes_max", "stays_open"),
    [
        (znode(counter=300), FRAME_BYTES_MAX, True),
        (znode(counter=6_000), FRAME_BYTES_MAX, False),
        (container(znode(counter=300)), FRAME_BYTES_MAX, False),
        (znode(counter=300), 20_000, False),  # The skips do not fit a limit of which the executor is not told.
    ],
    ids=["ordinary", "far", "container", "small requests"],
)
async def test_a_new_parent_gives_out_no_used_number(tmp_path, monkeypatch, parent, bytes_max, stays_open):
    wanted = {b"/jobs": parent} | {b"/jobs/part%dx" % number: znode(data=bytes(15_000)) for number in range(100)}
    numbers, refusals, send = [], [], sending._send

    async def send_and_produce(client, steps):
        await send(client, steps)
        try:
            numbers.append(int((await producer.create("/jobs/job-", sequential=True))[-10:]))
        except NoAuthError as error:
            refusals.append(error)

    monkeypatch.setattr(sending, "_send", send_and_produce)
    async with (
        live_web_ui(tmp_path / "data", frame_bytes_max=bytes_max) as live,
        connect(f"127.0.0.1:{live.port}") as producer,
    ):
        assert not (await executor.execute(live.client, creating(wanted))).omissions
        numbers.append(int((await producer.create("/jobs/job-", sequential=True))[-10:]))
    assert min(numbers) >= children_ever(parent)
    assert bool(refusals) != stays_open


async def test_values_wait_for_a_bounded_number_of_skips():
    wanted = {}
    for number in range(100):
        wanted |= {b"/p%d" % number: znode(counter=4_000), b"/p%d/setting" % number: znode(data=bytes(20_000))}
    schedule = scheduling.of(creating(wanted), FRAME_BYTES_MAX)
    assert sum(step.skips for step in schedule.steps) == 8_000
    assert len(schedule.closed_queues) == 98


@pytest.mark.parametrize("current", [None, znode(czxid=2)])
async def test_only_a_childless_containers_counter_may_be_out_of_reach(current):
    far = znode(counter=12_000_000)
    changes = [
        RecordChange(b"/lock", current, container(far)),
        RecordChange(b"/plain", current, far),
        RecordChange(b"/queue", current, container(far)),
        RecordChange(b"/queue/job", None, znode()),
    ]
    assert counters.out_of_reach(planner.plan(changes), counters.ADVANCE_MAX).keys() == {"/plain", "/queue"}


@pytest.mark.parametrize(("answer", "number"), [({"advance_max": 20}, 20), ({"allow_repeated_numbers": "true"}, 0)])
async def test_the_web_ui_advances_a_far_counter_or_accepts_its_loss(tmp_path, answer, number):
    file = json.dumps({"path": "/queue", "stat": {"cversion": 40}}).encode()
    query = {"path": "/queue", "advance_max": 10}
    async with live_web_ui(tmp_path / "data") as live:
        browser = live.browser()
        assert (await browser.upload("preview/import", file, **query))["advance_needed"] == 20
        assert "nothing was written" in (await browser.upload("import", file, **query))["error"]
        assert await live.client.exists("/queue") is None
        assert "error" not in await browser.upload("import", file, **(query | answer))
        assert await live.client.create("/queue/", sequential=True) == f"/queue/{number:010}"


async def test_the_advised_advance_reaches_the_counter_of_a_recreated_queue(tmp_path):
    wanted = {b"/q": znode(counter=50), b"/q/job-0000000048": znode(), b"/q/job-0000000049": znode()}
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/q")
        plan = await live_plans.for_merge(live.client, wanted, lambda _: None)
        allowance = counters.Allowance(counters.out_of_reach(plan, 10)["/q"])
        assert not (await executor.execute(live.client, plan, allowance=allowance)).omissions
        assert await live.client.create("/q/job-", sequential=True) == "/q/job-0000000052"


@pytest.mark.parametrize(
    ("answer", "number"), [("advance_max=20", 20), ("advance_max=5&allow_repeated_numbers=true", 0)]
)
async def test_a_restore_over_http_advances_a_far_counter_or_accepts_its_loss(tmp_path, answer, number):
    async with live_web_ui(tmp_path / "data", admin_command_interval_ms=0) as live:
        handlers = transfers.handlers(live.view)

        async def call(name, query="", body=b""):
            async def pieces():
                yield body

            headers = {"authorization": "ip"}
            fields = dict(parse_qsl(query))
            return await handlers[name](
                Request("POST", "/", fields, headers, pieces(), "127.0.0.1", port=1, locality=Locality.OWNER)
            )

        async def collect(piece):
            snapshot.extend(piece)

        await executor.execute(live.client, creating({b"/q": znode(counter=20)}))
        snapshot = bytearray()
        await (await call("snapshot")).content(collect)
        await live.client.delete("/q")
        assert (await call("restore", "advance_max=many", snapshot)).status == 400
        assert (await call("restore", "advance_max=5", snapshot)).status == 409
        assert await live.client.exists("/q") is None
        assert (await call("restore", answer, snapshot)).status == 200
        assert await live.client.create("/q/", sequential=True) == f"/q/{number:010}"


@pytest.mark.parametrize(
    ("child", "is_named"), [(None, True), (b"/service/job-0000000000", True), (b"/service/setting", False)]
)
async def test_a_value_that_may_go_with_a_container_is_named(tmp_path, child, is_named):
    wanted = {b"/service": znode(data=b"timeout=30")} | ({child: znode()} if child else {})
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/service", container=True)
        await live.client.create("/service/instance", ephemeral=True)
        outcome = await executor.execute(live.client, await live_plans.for_merge(live.client, wanted, lambda _: None))
        assert [each.path for each in outcome.omissions] == ["/service"] * is_named
        assert (await live.client.get("/service"))[0] == b"timeout=30"


async def test_a_record_that_shows_its_kind_replaces_the_guess():
    recreated = znode(counter=1, czxid=2)
    plan = planner.merge([RecordChange(b"/service", recreated, znode(data=b"timeout=30"))])
    assert not containers.noted_in(plan, lambda _: recreated).omissions
    [omission] = containers.noted_in(plan, lambda _: container(recreated)).omissions
    assert omission.reason.startswith("it is a container now")
