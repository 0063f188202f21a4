"""A trial on real followers while processes die or freeze, and beside those that take no part in it."""

import signal
import sys
from contextlib import closing

import anyio
import pytest

from tests.cli.push import nginx
from tests.cli.push.fleet import (
    REPORT,
    Fleet,
    Host,
    NginxFleet,
    NginxHost,
    acl,
    all_serve,
    held_in_first_wave,
    next_to_run,
    with_nginx,
)
from tests.client.recipes import offering
from tests.interop.ensemble import Ensemble
from tests.interop.processes import ServerProcess
from tests.waiting import DEADLINE_MS, until, wait_until
from tools.bench import programs
from tools.harness import old_releases
from zkstore.client import connect
from zkstore.deploy.formats.reports import Verdict
from zkstore.deploy.formats.trials import TrialStep

pytestmark = pytest.mark.heavy


@pytest.fixture
def ensemble(tmp_path):
    (tmp_path / "servers").mkdir()
    flags = ("--super-digest", acl(super="r")[0].id.id, "--history-enabled", "true")
    with closing(Ensemble(tmp_path / "servers", *flags, "--session-timeout-ms-max", str(DEADLINE_MS))) as made:
        made.start()
        yield made


@pytest.fixture
def own_fleet(ensemble, tmp_path):
    """A fleet with nginx, on three servers that the test may kill."""
    with NginxFleet.on(ensemble.hosts, tmp_path) as made:
        made.push_v1()
        yield made


def held_in_second_wave(fleet, followers):
    """Push v2, and return that with the follower that has passed, and the one whose command waits for `release`."""
    for each in followers:
        each.hold()
    push = fleet.push({"site.conf": "v2"}, *REPORT, "--wait", str(len(followers)))
    first = next_to_run(followers, "v2", push)
    first.release()
    second = next_to_run([each for each in followers if each is not first], "v2", push)
    for each in set(followers) - {first, second}:
        each.release()
    all_serve([first, second], "v2")
    return push, first, second


def wait_for_the_end_of_the_trial(fleet):
    wait_until(lambda: not fleet.admin.get_children("/hosts/trials"))
    wait_until(lambda: not any(each.answer for each in fleet.reports()))


@with_nginx
def test_the_hosts_of_a_killed_pusher_go_back_and_the_others_never_move(fleet):
    followers = fleet.follow(3)
    push, _, second = held_in_second_wave(fleet, followers)
    push.kill()
    second.release()
    wait_for_the_end_of_the_trial(fleet)
    all_serve(followers, "v1")
    assert sorted(each.ran for each in followers) == [["v1"], ["v1", "v2", "v1"], ["v1", "v2", "v1"]]
    assert fleet.stored() == "v1"


@with_nginx
@pytest.mark.parametrize("is_repeated", [False, True])
def test_after_a_signal_the_hosts_go_back_in_waves_and_after_a_second_at_once(fleet, is_repeated):
    followers = fleet.follow(3)
    push, first, second = held_in_second_wave(fleet, followers)
    push.signal(signal.SIGTERM)
    push.says("no file was written")
    wait_until(lambda: len(fleet.admin.get_children("/hosts/trials")) == 4)  # the record, the offer, and two turns
    assert first.ran == ["v1", "v2"]
    if is_repeated:
        push.signal(signal.SIGINT)
        all_serve([first], "v1")
    second.release()
    push.ends(130, "interrupted")
    all_serve(followers, "v1")


@with_nginx
def test_no_host_goes_back_if_the_pusher_is_killed_at_its_commit(fleet):
    followers = fleet.follow(2)
    push, _, second = held_in_second_wave(fleet, followers)
    fleet.admin.get("/shop/app/site.conf", watch=lambda _: push.signal(signal.SIGKILL))
    second.release()
    wait_for_the_end_of_the_trial(fleet)
    all_serve(followers, "v2")
    assert (fleet.stored(), [each.ran for each in followers]) == ("v2", [["v1", "v2"]] * 2)


@with_nginx
def test_a_host_whose_session_expires_after_the_commit_does_not_go_back(fleet):
    followers = fleet.follow(2)
    push, first, second = held_in_second_wave(fleet, followers)
    first.process.signal(signal.SIGSTOP)
    second.release()
    wait_until(lambda: fleet.stored() == "v2", lambda: push.said)
    wait_until(lambda: len(fleet.admin.get_children("/hosts")) == 2)  # the other host, and `trials`
    first.process.signal(signal.SIGCONT)
    push.ends(0, "applied by 2")
    all_serve(followers, "v2")
    assert first.ran == ["v1", "v2"]


@with_nginx
def test_a_follower_that_dies_in_its_turn_stops_the_push_and_goes_back_at_its_restart(fleet):
    followers = fleet.follow(2)
    push, first = held_in_first_wave(fleet, followers, "v2")
    first.process.kill()
    first.release()
    push.ends(1, "has left", "no file was written")
    all_serve([first], "v2")
    fleet.push({"site.conf": "v3"}, "--wait", "2", "--timeout", "1s").ends(1, "1 of 2 hosts")
    first.start()
    all_serve(followers, "v1")
    assert sorted(each.ran for each in followers) == [["v1"], ["v1", "v2", "v1"]]
    assert fleet.stored() == "v1"


def test_a_trial_outlasts_the_leader(own_fleet, ensemble):
    followers = own_fleet.follow(3)
    push, _, second = held_in_second_wave(own_fleet, followers)
    ensemble.servers[ensemble.leader()].kill()
    second.release()
    push.ends(0, "applied by 3")
    all_serve(followers, "v2")
    assert [each.ran for each in followers] == [["v1", "v2"]] * 3


def test_in_an_outage_only_the_host_that_has_passed_keeps_the_offer_until_the_servers_return(own_fleet, ensemble):
    followers = own_fleet.follow(2)
    push, first, second = held_in_second_wave(own_fleet, followers)
    for server in ensemble.servers.values():
        server.kill()
    second.release()
    all_serve([second], "v1")
    assert (first.ran, nginx.served(first.home)) == (["v1", "v2"], "v2")
    ensemble.start()
    push.ends(1, "no file was written")
    all_serve(followers, "v1")
    assert own_fleet.admin.retry(own_fleet.stored) == "v1"


def test_undo_takes_the_hosts_back_from_a_deploy_after_a_failed_trial(own_fleet):
    followers = own_fleet.follow(2)
    own_fleet.push({"site.conf": "regret"}).ends(0, "trying on")
    own_fleet.admin.sync("/")
    commit = own_fleet.admin.exists("/shop/app/site.conf").mzxid
    own_fleet.push({"site.conf": "broken"}).ends(1, "1 host went back")
    all_serve(followers, "regret")
    own_fleet.zkstore("undo", "--txn", hex(commit), "--apply", user="super").ends(0)
    all_serve(followers, "v1")
    own_fleet.admin.sync("/")
    undone = own_fleet.admin.exists("/shop/app/site.conf").mzxid
    own_fleet.push({"site.conf": "onward"}, "--overwrite", hex(undone)).ends(0, "trying on")
    all_serve(followers, "onward")


def test_forget_erases_from_every_server_what_passed_and_failed_trials_have_offered(own_fleet, ensemble):
    def holding(text):
        folders = [server.data_dir for server in ensemble.servers.values()]
        return [path for each in folders for path in each.rglob("*") if path.is_file() and text in path.read_bytes()]

    own_fleet.follow(1)
    own_fleet.push({"site.conf": "leaked one"}).ends(0, "trying on")
    own_fleet.push({"site.conf": "broken, leaked two"}).ends(1, "1 host went back")
    own_fleet.push({"site.conf": "safe"}).ends(0)
    assert holding(b"leaked one")
    assert holding(b"leaked two")
    own_fleet.zkstore("forget", "/shop/app/site.conf", user="super").ends(0)
    assert holding(b"leaked ") == []
    assert own_fleet.stored() == "safe"


@with_nginx
def test_a_follower_without_a_group_gets_only_the_commit(fleet):
    silent = NginxHost(fleet, "silent", "/shop/app", report=())
    all_serve([silent], "v1")
    followers = fleet.follow(1)

    push, first = held_in_first_wave(fleet, followers, "broken")
    all_serve([first], "broken")
    all_serve([silent], "v1")
    first.release()
    push.ends(1, "1 host went back")
    fleet.push({"site.conf": "v2"}).ends(0, "checking on 1 host", "applied by 1")
    all_serve([first, silent], "v2")
    assert silent.ran == ["v1", "v2"]


def test_a_follower_and_a_program_of_the_previous_release_take_part_in_a_trial(fleet, released_code, hosts, chroot):
    released = programs.environment_for(released_code(old_releases.RELEASES[-1]))
    fleet.push({"workers": "4"}).ends(0)
    old = Host(fleet, "old", "/shop/app", env=released, then="! grep -q bad live/site.conf")
    source = f"""
from zkstore.client import connect_blocking
with connect_blocking({hosts + chroot!r}, auth=[("digest", b"web:pw")]) as client:
    with client.setting("/shop/app/workers", int, report="/hosts") as workers:
        for count in workers.changes():
            print("workers:", count, flush=True)
"""
    program = fleet.spawn(sys.executable, "-c", source, env=released)
    fleet.push({}, "--wait", "2").ends(0, "applied by 2")
    assert b'"wait":2' in fleet.admin.get("/shop/app")[0]
    fleet.push({"site.conf": "bad"}).ends(1, "1 host went back")
    fleet.push({"site.conf": "v2", "workers": "many"}).ends(1, "no file was written")
    assert "nobody has tried" not in fleet.push({"workers": "5"}).ends(0, "checking on 2 hosts", "applied by 2")
    assert old.ran == ["v1", "bad", "v1", "v2"]
    program.says("workers: 5")


def test_a_trial_above_the_servers_size_limit_gives_up_and_says_why(fleet):
    fleet.follow(1)
    large = fleet.push({"large": "a" * 1_200_000}, "--max-bytes", "2000000")
    large.ends(1, "5 attempts failed", "jute.maxbuffer", "no file was written")


def test_if_the_servers_die_in_a_trial_the_way_back_is_unknown(tmp_path):
    server = ServerProcess(tmp_path / "data")
    with server, Fleet.on(server.hosts, tmp_path) as fleet:
        fleet.push_v1()
        push, first = held_in_first_wave(fleet, fleet.follow(1), "v2", "--timeout", "3s")
        server.kill()
        first.release()
        assert "not gone back" not in push.ends(1, "it is unknown whether the hosts have gone back")


def test_a_server_that_admits_no_second_connection_is_not_called_unreachable(tmp_path):
    server = ServerProcess(tmp_path / "data", "--connections-per-address-max", "3")
    with server, Fleet.on(server.hosts, tmp_path) as fleet:
        fleet.push_v1()
        fleet.follow(1)
        assert "check the address" not in fleet.push({"site.conf": "v2"}).ends(1, "maxClientCnxns")


@with_nginx
def test_a_login_that_may_write_in_the_group_but_not_the_files_cannot_move_a_host(fleet, hosts, chroot):
    followers = fleet.follow(1)
    fleet.admin.set_acls("/hosts/trials", acl(ops="cdrwa", web="cdrw"))

    async def forge():
        async with connect(hosts + chroot, auth=[("digest", b"web:pw")]) as web:
            trial = await offering.offer(web, {"/shop/app/site.conf": nginx.site("forged").encode()}, folders=[])
            for step in TrialStep:
                zxid = await offering.give_turn(web, fleet.reports()[0].id, step, trial)
                await until(lambda: (answer := fleet.reports()[0].answer) and answer.turn_zxid == zxid)  # noqa: B023
                answer = fleet.reports()[0].answer
                assert answer.verdict is Verdict.ABSTAINS
                assert "not from the txn that last wrote its folder" in answer.reason

    anyio.run(forge)
    all_serve(followers, "v1")
    assert followers[0].ran == ["v1"]


def test_the_next_wave_waits_for_a_health_check_that_waits_for_a_slow_start(fleet):
    health = "touch asked; while test -e starting; do sleep 0.02; done"
    followers = fleet.follow(
        2, "--health", health, then="if grep -q v2 live/site.conf; then rm asked; touch starting; fi"
    )
    push = fleet.push({"site.conf": "v2"})
    waiting = list(followers)
    while waiting:
        host = next_to_run(waiting, "v2", push)
        waiting.remove(host)
        try:
            wait_until(lambda: (host.home / "starting").exists() and (host.home / "asked").exists())  # noqa: B023
            assert (fleet.stored(), [each.ran for each in waiting]) == ("v1", [["v1"]] * len(waiting))
        finally:
            (host.home / "starting").unlink(missing_ok=True)
    push.ends(0, "applied by 2")
    assert [each.ran for each in followers] == [["v1", "v2"]] * 2
