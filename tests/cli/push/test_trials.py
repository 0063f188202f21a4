"""A push's trial on real followers, with logins and in a chroot, against zkstore and Apache."""

import json
import shutil
import signal
import sys

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError

from tests.cli.push import nginx
from tests.cli.push.fleet import REPORT, SHOP_ACL, Fleet, Host, acl, all_serve, held_in_first_wave, with_nginx
from tests.cli.push.steps import offered, write
from tests.interop.processes import ServerProcess
from tests.waiting import DEADLINE_S, wait_until
from zkstore.deploy.formats import trials

pytestmark = pytest.mark.heavy

NOT_BAD = "! grep -q bad live/site.conf"


def all_run(followers, text):
    wait_until(lambda: all(each.ran[-1] == text for each in followers), lambda: [each.ran for each in followers])


@with_nginx
def test_nginx_gets_a_good_push_in_waves_and_a_bad_one_stops_at_the_check_or_the_first_host(fleet):
    def deploy(text):
        return fleet.push({"site.conf": text}, "--label", text)

    deploy("good").ends(
        0, "nobody has tried /shop/app/site.conf", "written without a trial", "this replaces one, from "
    )
    followers = fleet.follow(3)
    all_serve(followers, "good")

    deploy("retrun 200 typo;").ends(1, "the check failed", "no file was written")
    assert [len(each.ran) for each in followers] == [1, 1, 1]
    all_serve(followers, "good")
    deploy("broken").ends(1, "health", "1 host went back")
    assert sorted(len(each.ran) for each in followers) == [1, 1, 3]
    all_serve(followers, "good")
    assert fleet.stored() == "good"

    said = deploy("better").ends(0, "checking on 3 hosts", "this replaces good", "applied by 3 followers")
    assert said.count("trying on") == 3
    assert "nobody has tried" not in said
    assert "without a trial" not in said
    assert [each.ran.count("better") for each in followers] == [1, 1, 1]
    all_serve(followers, "better")
    assert fleet.zkstore("hosts", "/shop/app", user="watcher").ends(0).count("better") == 3
    assert fleet.admin.get_children("/hosts/trials") == []


@with_nginx
def test_if_the_last_host_fails_all_are_back_before_push_ends_and_json_tells_of_it(fleet):
    followers = [*fleet.follow(2), *fleet.follow(1, name="last", then=NOT_BAD)]
    said = fleet.push({"site.conf": "bad"}, "--json").ends(1, "3 hosts went back")
    assert [each.ran for each in followers] == [["v1", "bad", "v1"]] * 3
    told = json.loads(said[said.index("{\n") :])
    assert (told["outcome"], len(told["waves"]), told["applied"]) == ("stopped", 3, None)
    assert "last0" in told["problems"][0]
    all_serve(followers, "v1")
    assert fleet.stored() == "v1"


@with_nginx
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_writes_nothing_and_the_next_push_may_follow_at_once(fleet, number):
    followers = fleet.follow(2)
    push, first = held_in_first_wave(fleet, followers, "v2")
    all_serve([first], "v2")
    push.signal(number)
    push.ends(130, "interrupted; no file was written, and the hosts go back")
    assert (fleet.stored(), fleet.admin.get_children("/hosts/trials")) == ("v1", [])
    again = fleet.push({"site.conf": "v3"}).says("checking on")
    first.release()
    again.ends(0, "applied by 2")
    all_serve(followers, "v3")


@with_nginx
@pytest.mark.parametrize("options", [(), ("--at-once",)])
def test_a_push_of_the_stored_files_reaches_the_hosts_that_went_back_from_them(fleet, options):
    followers = fleet.follow(2, then="test -e ../up || ! grep -q v2 live/site.conf")
    fleet.admin.set("/shop/app/site.conf", f"{nginx.site('v2')}\n".encode())
    wait_until(lambda: all("went back" in each.problem for each in fleet.reports()))
    fleet.push({"site.conf": "v2"}).ends(1, "no file was written")
    (fleet.home / "up").touch()
    fleet.push({"site.conf": "v2"}, *options, "--wait", "2").ends(0, "applied by 2")
    all_serve(followers, "v2")


def test_a_waiting_push_names_the_label_of_the_earlier_one(fleet):
    fleet.push({"site.conf": "v2"}, "--wait", "1", "--label", "two").says("waiting, because")
    fleet.push({"site.conf": "v3"}, folder="other").says("/shop/app (two)")


@with_nginx
@pytest.mark.parametrize("options", [(), ("--at-once",)])
def test_a_push_does_not_force_an_edit_that_is_not_its_own_on_the_hosts(fleet, options):
    followers = fleet.follow(2, then="! test -e live/extra")
    fleet.admin.create("/shop/app/extra", acl=SHOP_ACL)
    wait_until(lambda: all("went back" in each.problem for each in fleet.reports()))
    written = fleet.admin.exists("/shop/app/site.conf").mzxid
    shutil.copytree(fleet.home / "config", fleet.home / "both/app")
    write(fleet.home / "both/api", {"port": b"80"})
    fleet.zkstore("push", "both", "/shop", "--apply", *options).says("pushed to /shop")
    fleet.push({"site.conf": "v1"}, "--at-once").ends(0)
    assert fleet.admin.exists("/shop/app/site.conf").mzxid == written
    all_serve(followers, "v1")


@with_nginx
def test_a_push_that_changes_nothing_has_no_host_try_an_edit_that_it_leaves_out(fleet):
    fleet.push({"a/f": "good", "b/f": "good"}, "--wait", "0").ends(0)
    fleet.follow(1, then="! grep -q bad live/b/f")
    fleet.admin.set("/shop/app/b/f", b"bad")
    wait_until(lambda: all("went back" in each.problem for each in fleet.reports()))
    for words in (["config/a", "/shop/app/a"], ["config", "/shop/app", "--exclude", "b"]):
        said = fleet.zkstore("push", *words, "--apply", "--timeout", "1s", "--json").says('"waves"').said
        assert '"waves": []' in said and "checking on" not in said, said


def test_a_push_says_that_it_removes_a_group_and_the_next_that_it_had_no_trial(fleet):
    fleet.push({}, "--no-listing").ends(0, "removes the group of /shop/app")
    said = fleet.push({"site.conf": "v2"}, "--overwrite", "0x7fffffffffff", "--json").ends(0, "written without a trial")
    assert json.loads(said[said.index("{\n") :])["untried"] == ["/shop/app/site.conf"]


def test_a_push_whose_record_is_gone_writes_nothing(fleet):
    followers = fleet.follow(1)
    push, first = held_in_first_wave(fleet, followers, "v2")
    push.signal(signal.SIGSTOP)
    first.release()
    wait_until(lambda: fleet.reports()[0].runs.label is None)
    (record,) = filter(trials.is_record_name, fleet.admin.get_children("/hosts/trials"))
    fleet.admin.delete(f"/hosts/trials/{record}")
    push.signal(signal.SIGCONT)
    push.ends(1, "somebody has deleted its znode")
    assert (fleet.stored(), first.ran[-1]) == ("v1", "v1")


@with_nginx
def test_the_hosts_of_a_frozen_pusher_go_back_and_it_writes_nothing_when_it_wakes(fleet):
    push, first = held_in_first_wave(fleet, fleet.follow(1), "v2")
    all_serve([first], "v2")
    push.signal(signal.SIGSTOP)
    first.release()
    all_serve([first], "v1")
    push.signal(signal.SIGCONT)
    push.ends(1, "session has ended")
    assert (fleet.stored(), first.ran) == ("v1", ["v1", "v2", "v1"])


def test_a_file_becomes_a_folder_in_a_trial_and_a_failed_one_leaves_the_file_untouched(fleet):
    fleet.push({"site.conf": "v1", "extra": "a file"}).ends(0)
    (host,) = fleet.follow(1, then="! grep -rq bad live/")
    before = fleet.admin.exists("/shop/app/extra")
    (fleet.home / "config/extra").unlink()
    overwrite = offered(fleet.push({"extra/a": "bad"}).ends(1, "listing would replace"))
    fleet.push({"extra/a": "bad"}, *overwrite).ends(1, "1 host went back")
    assert (fleet.admin.exists("/shop/app/extra"), (host.home / "live/extra").read_text()) == (before, "a file\n")

    fleet.admin.create("/shop/app/extra/lock", acl=SHOP_ACL, ephemeral=True)
    fleet.push({"extra/a": "good"}, *overwrite).ends(1, "while it has children", "--at-once")
    fleet.admin.delete("/shop/app/extra/lock")
    fleet.push({"extra/a": "good"}, *overwrite).ends(0, "trying on", "applied by 1")
    assert (host.home / "live/extra/a").read_text() == "good\n"


def test_a_lock_on_a_file_that_is_to_become_a_folder_stops_the_trial(fleet):
    write(fleet.home / "config", {"extra": b""})
    fleet.push({}).ends(0)
    followers = fleet.follow(1)
    (fleet.home / "config/extra").unlink()
    write(fleet.home / "config", {"extra/a": b"1"})
    push, first = held_in_first_wave(fleet, followers, "v2")
    fleet.admin.create("/shop/app/extra/lock", acl=SHOP_ACL, ephemeral=True)
    first.release()
    push.ends(1, "the znodes have changed during the trial")
    assert fleet.stored() == "v1"


def test_a_pusher_who_may_not_write_the_proof_is_offered_at_once(fleet):
    write(fleet.home / "config", {"sub/extra": b""})
    fleet.push({}).ends(0)
    fleet.follow(1)
    fleet.admin.set_acls("/shop/app/sub", acl(ops="r", web="r"))
    (fleet.home / "config/sub/extra").unlink()
    write(fleet.home / "config", {"sub/extra/a": b"1"})
    fleet.push({}).ends(1, "the right to write /shop/app/sub", "--at-once")
    fleet.push({}, "--at-once").ends(0)


def test_readers_of_the_path_see_nothing_of_a_trial_but_a_rewritten_listing(fleet):
    before = fleet.admin.exists("/shop/app/site.conf"), fleet.admin.exists("/shop/app").pzxid
    push, first = held_in_first_wave(fleet, fleet.follow(1, then=NOT_BAD), "bad")
    fleet.zkstore("follow", "/shop/app", "once", "--once", user="web").ends(0)
    assert (fleet.home / "once/site.conf").read_text() == "v1\n"
    first.release()
    push.ends(1)
    assert (fleet.admin.exists("/shop/app/site.conf"), fleet.admin.exists("/shop/app").pzxid) == before


def test_a_wave_that_takes_too_long_stops_the_push_which_names_the_host_that_is_not_back(fleet):
    push, first = held_in_first_wave(fleet, fleet.follow(1), "v2", "--timeout", "3s")
    push.ends(1, "has not answered within --timeout", "has not gone back yet")
    first.release()
    all_run([first], "v1")


def test_too_few_hosts_get_no_file_but_at_once_writes(fleet):
    followers = fleet.follow(1)
    fleet.push({"site.conf": "v2"}, "--wait", "2", "--timeout", "1s").ends(1, "1 of 2 hosts", "--at-once")
    assert (fleet.stored(), followers[0].ran) == ("v1", ["v1"])
    assert fleet.push({}, "--at-once").ends(0).endswith("pushed to /shop/app in one txn\n")
    fleet.push({"site.conf": "v3"}).ends(0, "trying on")  # The group is still remembered.


@with_nginx
def test_a_new_host_gets_the_last_good_version_during_a_trial_and_then_the_commit(fleet):
    push, first = held_in_first_wave(fleet, fleet.follow(1), "v2")
    (new,) = fleet.follow(1, name="new")
    all_serve([new], "v1")
    all_serve([first], "v2")
    first.release()
    push.ends(0, "applied by 2")
    assert new.ran == ["v1", "v2"]
    all_serve([first, new], "v2")


@pytest.mark.parametrize("second", ["v3", "v1"])
@with_nginx
def test_a_second_push_waits_for_the_first_even_if_it_finds_nothing_to_change(fleet, second):
    followers = fleet.follow(2)
    push, first = held_in_first_wave(fleet, followers, "v2")
    other = fleet.push({"site.conf": second}, folder="other").says("waiting for the push to")
    first.release()
    push.ends(0)
    other.ends(0)
    assert [each.ran for each in followers] == [["v1", "v2", second]] * 2
    all_serve(followers, second)


def test_a_push_whose_hosts_have_left_while_it_was_queued_writes_nothing(fleet):
    push, first = held_in_first_wave(fleet, fleet.follow(1), "v2")
    other = fleet.push({"site.conf": "v3"}, "--wait", "1", "--timeout", "1s", folder="other")
    other.says("waiting for the push to")
    first.process.signal(signal.SIGTERM)
    push.ends(1, "has left")
    other.ends(1, "0 of 1 hosts", "no file was written")
    assert fleet.stored() == "v1"


def test_pushes_of_two_subfolders_queue_for_a_follower_of_both(fleet):
    fleet.push({"a/site.conf": "a1", "b/site.conf": "b1"}).ends(0)
    (host,) = fleet.follow(1, file="a/site.conf", then="! grep -q bad live/b/site.conf")
    host.hold()
    good = fleet.push({"site.conf": "a2"}, path="/shop/app/a", folder="config/a").says("trying on")
    bad = fleet.push({"site.conf": "bad"}, path="/shop/app/b", folder="config/b").says("waiting for the push to")
    host.release()
    good.ends(0)
    bad.ends(1)
    assert [(host.home / "live" / part / "site.conf").read_text() for part in "ab"] == ["a2\n", "b1\n"]


@with_nginx
def test_a_hand_edit_stops_a_trial_and_a_failed_trial_does_not_make_it_pushs(fleet):
    followers = fleet.follow(2)
    push, first = held_in_first_wave(fleet, followers, "v2")
    zxid = fleet.admin.set("/shop/app/site.conf", nginx.site("by hand").encode()).mzxid
    push.says("somebody has changed /shop/app/site.conf")
    first.release()
    push.ends(1)
    all_serve(followers, "by hand")
    fleet.push({"site.conf": "broken"}, "--overwrite", hex(zxid)).ends(1, "stopped")
    all_serve(followers, "by hand")
    fleet.push({"site.conf": "v3"}).ends(1, f"--overwrite {zxid:#x}")
    fleet.push({}, "--overwrite", hex(zxid)).ends(0, "trying on")
    all_serve(followers, "v3")


def test_overwrite_still_holds_after_the_trial_has_rewritten_a_listing_that_was_put_back(fleet):
    fleet.follow(1)
    zxid = fleet.admin.set("/shop/app", fleet.admin.get("/shop/app")[0]).mzxid
    fleet.push({"site.conf": "v2"}).ends(1, "rewritten by an undo")
    fleet.push({}, "--overwrite", hex(zxid)).ends(0, "trying on")


@with_nginx
def test_a_push_at_once_stops_a_trial(fleet):
    followers = fleet.follow(2)
    push, first = held_in_first_wave(fleet, followers, "v2")
    fleet.push({"site.conf": "urgent"}, "--at-once", folder="other").ends(0)
    first.release()
    push.ends(1, "as a push with --at-once does")
    all_serve(followers, "urgent")


def test_a_revert_at_once_stops_a_trial_of_its_own_files_although_it_writes_nothing(fleet):
    fleet.push({"part/a": "1"}).ends(0)
    followers = fleet.follow(2)
    push, first = held_in_first_wave(fleet, followers, "v2")
    assert "stopped" not in fleet.push({}, "--at-once", path="/shop/app/part", folder="config/part").ends(0)
    revert = fleet.push({"site.conf": "v1", "part/a": "1"}, "--at-once", "--wait", "2", folder="other")
    revert.says("stopped the trial of another push to /shop/app")
    first.release()
    revert.ends(0, "applied by 2")
    assert [each.ran[-1] for each in followers] == ["v1", "v1"]
    push.ends(1, "no file was written")
    assert fleet.stored() == "v1"


@with_nginx
def test_a_host_that_was_failing_goes_last_and_is_excused_but_fails_the_push(fleet):
    followers = [*fleet.follow(1, name="sick"), *fleet.follow(1)]
    (sickness := followers[0].home / "sick").touch()
    said = fleet.push({"site.conf": "v2"}).ends(1, "as it was failing before", "pushed to", "1 of 2 followers")
    assert said.index("web0") < said.index("sick0")
    assert fleet.stored() == "v2"
    all_serve(followers, "v2")
    fleet.zkstore("hosts", "/shop/app", user="watcher").ends(1, "health")
    sickness.unlink()
    wait_until(lambda: not any(each.problem for each in fleet.reports()))


def test_a_follower_that_may_not_read_its_path_does_not_hold_up_the_others(fleet):
    fleet.push({"closed/site.conf": "v1"}, "--acl", "auth::cdrwa").ends(0)
    fleet.follow(1, "--file", path="/shop/app/site.conf")
    Host(fleet, "locked", "/shop/app/closed")
    wait_until(lambda: any("may not read" in each.problem for each in fleet.reports()))
    push = fleet.push({"site.conf": "v2", "closed/site.conf": "v2"})
    push.says("checking on 1 host").says("nobody has tried /shop/app/closed/site.conf")
    wait_until(lambda: fleet.stored() == "v2")


@with_nginx
def test_while_all_hosts_fail_a_cure_is_written_and_another_bad_push_stops_at_the_first(fleet):
    followers = fleet.follow(2)
    fleet.push({"site.conf": "broken"}, "--at-once", "--wait", "2").ends(1, "0 of 2 followers")
    fleet.push({"site.conf": "broken too"}).ends(1, "failing before, too", "has gone back, but fails")
    assert sum("broken too" in each.ran for each in followers) == 1
    all_serve(followers, "broken")
    fleet.push({"site.conf": "cure"}).ends(0)
    all_serve(followers, "cure")


def test_a_trial_leaves_shared_and_excluded_files_to_their_writers(fleet):
    options = ("--merge", "flag", "--exclude", "state")
    fleet.push({"flag": "off"}, *options).ends(0)
    fleet.admin.create("/shop/app/state", b"0", acl=fleet.admin.get_acls("/shop/app")[0])
    push, first = held_in_first_wave(fleet, fleet.follow(1), "v2", *options)
    fleet.admin.set("/shop/app/flag", b"on")
    fleet.admin.set("/shop/app/state", b"1")
    first.release()
    push.ends(0, "keep /shop/app/flag")
    assert [fleet.stored(name) for name in ("site.conf", "flag", "state")] == ["v2", "on", "1"]
    assert (first.home / "live/flag").read_text() == "on"


def test_only_followers_whose_files_change_try_creates_and_deletes(fleet):
    fleet.push({"a/site.conf": "a1", "a/old": "1", "b/site.conf": "b1", "c/site.conf": "c1"}).ends(0)
    (part,) = fleet.follow(1, path="/shop/app/a", name="a", then="test -e live/old || test -e live/new/deep")
    (file,) = fleet.follow(1, "--file", path="/shop/app/b/site.conf", name="b")
    (idle,) = fleet.follow(1, path="/shop/app/c", name="c")
    (fleet.home / "config/a/old").unlink()
    fleet.push({}, "--delete").ends(1, "1 host went back")
    files = {"a/new/deep": "2", "b/site.conf": "b2", "site.conf": "v2"}
    said = fleet.push(files, "--delete").ends(0, "checking on 2 hosts", "applied by 3")
    assert [line for line in said.splitlines() if "nobody" in line] == ["nobody has tried /shop/app/site.conf"]
    assert sorted(path.name for path in (part.home / "live").iterdir()) == ["new", "site.conf"]
    assert (file.ran, idle.ran) == (["b1", "b2"], ["c1"])


def test_an_offer_has_the_acl_of_its_file_or_that_of_acl(fleet, hosts, chroot):
    fleet.push({"secret": "one"}).ends(0)
    closed = acl(ops="cdrwa", web="r")
    fleet.admin.set_acls("/shop/app/secret", closed)
    (fleet.home / "config/secret").write_text("two")
    (fleet.home / "config/new").write_text("three")
    given = f"auth::cdrwa,digest:{closed[1].id.id}:r"
    push, first = held_in_first_wave(fleet, fleet.follow(1), "v2", "--acl", given)
    offers = {name.rpartition("%2F")[2]: name for name in fleet.admin.get_children("/hosts/trials")}
    watcher = KazooClient(hosts + chroot, auth_data=[("digest", "watcher:pw")])
    watcher.start(DEADLINE_S)
    try:
        assert watcher.get(f"/hosts/trials/{offers['site.conf']}")[0] == b"v2\n"
        for name in ("secret", "new"):
            with pytest.raises(NoAuthError):
                watcher.get(f"/hosts/trials/{offers[name]}")
    finally:
        watcher.stop()
        watcher.close()
    first.release()
    assert "nobody has tried" not in push.ends(0)


@pytest.mark.parametrize(("rights", "complaint"), [("ra", "no right"), ("rw", "needs the right `a`")])
def test_a_missing_right_shows_before_any_host_moves(fleet, rights, complaint):
    (host,) = fleet.follow(1)
    fleet.admin.set_acls("/shop/app/site.conf", acl(ops=rights, web="r"))
    assert "checking on" not in fleet.push({"site.conf": "v2"}).ends(1, complaint)
    assert (fleet.stored(), host.ran) == ("v1", ["v1"])


def test_a_file_that_the_followers_may_not_read_stops_the_push(fleet):
    (host,) = fleet.follow(1)
    push = fleet.push({"site.conf": "v2", "key": "secret"}, "--acl", "auth::cdrwa")
    assert "failing before" not in push.ends(1, "may not read the offer of /shop/app/key", "no file was written")
    assert (fleet.stored(), host.ran) == ("v1", ["v1"])


def test_a_large_file_is_tried_unless_its_offer_exceeds_one_txn(fleet):
    (host,) = fleet.follow(1)
    fleet.push({"site.conf": "a" * 900_000}).ends(0, "trying on")
    fleet.push({"site.conf": "b" * 900_000}, "--max-bytes", "900500").ends(1, "the trial needs a txn of", "--at-once")
    assert len(host.ran) == 2


def test_without_a_place_for_trials_push_creates_it_or_stops(fleet):
    (host,) = fleet.follow(1)
    fleet.admin.delete("/hosts/trials")
    fleet.push({"site.conf": "v2"}).ends(1, "/hosts/trials, which you cannot create", "--at-once")
    assert fleet.stored() == "v1"
    fleet.admin.set_acls("/hosts", acl(web="cdrwa", ops="rc"))
    fleet.push({"site.conf": "v3"}).ends(0, "trying on")
    assert fleet.admin.get_acls("/hosts/trials")[0] == SHOP_ACL
    assert host.ran == ["v1", "v3"]


def test_a_place_that_another_pusher_has_created_locks_nobody_out(fleet):
    fleet.admin.delete("/hosts/trials")
    fleet.admin.set_acls("/hosts", acl(web="cdrwa", ops="r"))
    (host,) = fleet.follow(1)
    fleet.push({"site.conf": "v2"}, *fleet.login("web")).ends(0, "trying on")
    fleet.push({"site.conf": "v3"}).ends(0, "trying on", "applied by 1")
    assert host.ran == ["v1", "v2", "v3"]


def test_a_push_is_tried_if_the_server_lets_it_write_beyond_the_groups_acl(tmp_path):
    server = ServerProcess(tmp_path / "data", "--skip-acl", "true")
    with server, Fleet.on(server.hosts, tmp_path) as fleet:
        fleet.admin.delete("/hosts/trials")
        fleet.push_v1()
        fleet.follow(1, then=NOT_BAD)
        for _ in ("creates the place", "finds it"):
            fleet.push({"site.conf": "bad"}).ends(1, "trying on", "no file was written")
        assert fleet.admin.exists("/hosts").version == 0


def test_a_subfolder_that_somebody_has_given_a_value_is_tried_like_any_other(fleet):
    fleet.push({"sites/a": "v1"}).ends(0)
    (host,) = fleet.follow(1, "--check", "! grep -q bad sites/a")
    fleet.admin.set("/shop/app/sites", b"written by mistake")
    overwrite = ("--overwrite", "0x7fffffffffffffff")
    fleet.push({"sites/a": "bad"}, *overwrite).ends(1, "the check failed", "no file was written")
    fleet.push({"sites/a": "v2"}, *overwrite).ends(0, "trying on", "applied by 1")
    assert (host.home / "live/sites/a").read_text() == "v2\n"


def test_a_pusher_that_the_places_own_acl_leaves_out_writes_nothing(fleet):
    fleet.admin.set_acls("/hosts/trials", acl(web="ra", ops="r"))
    fleet.follow(1)
    fleet.push({"site.conf": "v2"}).ends(1, "needs the rights `crwa` on /hosts/trials")
    assert fleet.stored() == "v1"


def test_a_pusher_that_the_group_admits_later_is_told_how_to_get_readable_reports(fleet):
    fleet.admin.set_acls("/hosts", acl(web="cdrwa"))
    (host,) = fleet.follow(1)
    fleet.admin.set_acls("/hosts", acl(web="cdrwa", ops="r"))
    fleet.push({"site.conf": "v2"}, "--timeout", "1s").ends(1, "you may not read 1 of", "restart each follower")
    host.process.signal(signal.SIGTERM)
    host.process.ends(0)
    host.start()
    fleet.push({}, "--wait", "1").ends(0, "trying on")


def test_a_full_quota_shows_before_any_host_moves_and_offers_do_not_count_towards_it(tmp_path):
    server = ServerProcess(tmp_path / "data", "--enforce-quota", "true")
    with server, Fleet.on(server.hosts, tmp_path) as fleet:
        fleet.push({"site.conf": "a" * 6000}).ends(0)
        fleet.zkstore("shell", "setquota", "-B", "7000", "/shop/app").ends(0)
        fleet.follow(1)
        fleet.push({"site.conf": "b" * 6000}, *REPORT).ends(0, "trying on")
        assert "checking on" not in fleet.push({"site.conf": "c" * 8000}).ends(1, "uota")


def test_a_value_that_a_program_rejects_is_never_written_or_quoted(fleet, hosts, chroot):
    fleet.push({"workers": "4"}).ends(0)
    source = f"""
from zkstore.client import connect_blocking
with connect_blocking({hosts + chroot!r}, auth=[("digest", b"web:pw")]) as client:
    with client.setting("/shop/app/workers", int, report="/hosts") as workers:
        for count in workers.changes():
            print("workers:", count, flush=True)
"""
    program = fleet.spawn(sys.executable, "-c", source)
    assert "s3cret" not in fleet.push({"workers": "s3cret"}, *REPORT).ends(1, "no file was written")
    assert fleet.stored("workers") == "4"
    assert "nobody has tried" not in fleet.push({"workers": "5"}, *REPORT).ends(0, "applied by 1")
    program.says("workers: 5")
