"""A path remembers its hosts, and each push of its files is tried by them, in its order, or stops."""

import pytest

from tests.cli.push.fleet import REPORT, Fleet, Host, acl, held_in_first_wave
from tests.cli.push.steps import BRIEFLY, WAIT, write
from tests.interop.processes import ServerProcess
from tests.waiting import wait_until
from zkstore.deploy.formats import listing

NOT_BAD = "! grep -rq bad live/"
NO_PATIENCE = ("--timeout", "200ms")


def named(program, path="/shop"):
    header = listing.parse(path, program.get(path)[0]).header
    return header.group and header.group.rpartition("/")[2], header.wait


@pytest.mark.parametrize("has_files", [True, False])
def test_the_first_naming_outlasts_a_push_that_stops(push, program, folder, has_files):
    push("--apply") if has_files else program.create("/shop")
    write(folder, {"limit": b"6"})
    push(*WAIT, 2, *NO_PATIENCE, code=1)
    said = push("--apply", *NO_PATIENCE, code=1)
    assert "/followers has 0 of 2 hosts for /shop" in said
    assert "--at-once" in said
    assert "from 2 to 0" in push("--apply", "--wait", 0)
    assert (program.get("/shop/limit")[0], named(program)) == (b"6", ("followers", 0))


@pytest.mark.parametrize("typo", [("--wait", 22), ("--report", "/typo"), ("--at-once", "--wait", 22)])
def test_a_later_naming_is_stored_only_if_its_hosts_are_there(push, program, typo):
    push(*WAIT, 0)
    push("--apply", *typo, *NO_PATIENCE, code=1)
    assert named(program) == ("followers", 0)


def test_a_new_group_replaces_the_copies_in_unchanged_subfolders(push, program):
    push(*WAIT, 0)
    push("--apply", "--report", "/others", "--wait", 0)
    assert (named(program), named(program, "/shop/nginx")) == (("others", 0), ("others", None))


@pytest.mark.parametrize("flags", [(), ("--no-listing", "--overwrite", "0x7fffffffffffffff")])
def test_a_push_above_a_named_path_needs_its_hosts_only_for_its_files(push, folder, flags):
    push("--apply")
    push(*WAIT, 1, *NO_PATIENCE, source=folder / "nginx", path="/shop/nginx", code=1)
    write(folder, {"limit": b"6"})
    push("--apply")
    write(folder, {"nginx/site.conf": b"other"})
    assert "0 of 1 hosts for /shop/nginx" in push("--apply", *flags, *NO_PATIENCE, code=1)


def test_a_push_of_a_part_with_report_needs_a_host_of_that_part(push, program, folder, report):
    write(folder, {"mail/main.cf": b"1"})
    push(*WAIT, 1, *NO_PATIENCE, code=1)
    report("mail1", "/shop/mail")
    write(folder, {"nginx/site.conf": b"other"})
    flags = ("--apply", "--report", "/followers", *BRIEFLY)
    part = {"source": folder / "nginx", "path": "/shop/nginx"}
    assert "0 of 1 hosts for /shop/nginx" in push(*flags, **part, code=1)
    assert program.get("/shop/nginx/site.conf")[0] != b"other"
    assert "0 of 1 follower" in push(*flags, "--at-once", **part, code=1)
    assert "0 of 1 follower" in push(*flags, source=folder / "nginx", path="/shop/new", code=1)
    assert program.get("/shop/new/site.conf")[0] == b"other"
    assert named(program, "/shop/nginx") == ("followers", None)


def test_a_push_below_a_listing_of_a_later_format_is_refused(push, program):
    program.create("/shop", b"zkstore pushed 3\n")
    assert "needs a newer zkstore" in push("--apply", path="/shop/app", code=1)


def test_a_push_whose_changes_belong_to_two_groups_stops(push, program, folder):
    push(*WAIT, 0)
    push("--apply", "--report", "/others", "--wait", 0, source=folder / "nginx", path="/shop/nginx")
    write(folder, {"limit": b"6", "nginx/site.conf": b"other"})
    assert "those of /shop in /followers, and those of /shop/nginx in /others" in push("--apply", code=1).replace(
        program.chroot, ""
    )
    push("--apply", "--at-once")
    assert named(program, "/shop/nginx") == ("others", 0)


@pytest.mark.parametrize("flags", [("--report", "/followers"), ("--report", "/followers", "--wait", 1), ("--wait", 1)])
def test_the_hosts_that_a_push_asks_for_are_not_skipped_for_those_of_a_subfolder(push, program, folder, flags):
    push(*WAIT, 1, *NO_PATIENCE, code=1)
    push("--apply", "--report", "/others", "--wait", 0, source=folder / "nginx", path="/shop/nginx")
    write(folder, {"nginx/site.conf": b"other"})
    assert "a trial has one group" in push("--apply", *flags, code=1)
    assert program.get("/shop/nginx/site.conf")[0] != b"other"
    push("--apply")
    assert program.get("/shop/nginx/site.conf")[0] == b"other"


@pytest.mark.heavy
@pytest.mark.parametrize("path", ["/shop/app/new", "/shop/app/new/deep/er"])
def test_a_new_path_below_a_named_one_is_tried(fleet, path):
    (host,) = fleet.follow(1, then=NOT_BAD)
    fleet.push({"a": "bad"}, path=path, folder="new").ends(1, "1 host went back")
    assert fleet.admin.exists("/shop/app/new") is None
    fleet.push({"a": "good"}, path=path, folder="new").ends(0, "trying on")
    assert (host.home / "live" / path.removeprefix("/shop/app/") / "a").read_text() == "good\n"
    fleet.push({"site.conf": "v2"}).ends(0, "trying on")


def leave_old_group(fleet, path, group):
    """Give a listing a group without a number, as 0.12.0 wrote it."""
    data, stat = fleet.admin.get(path)
    found = listing.parse(path, data)
    beside = listing.parse("", fleet.admin.get("/shop/app")[0]).header.group.removesuffix("/hosts")
    header = found.header._replace(czxid=stat.czxid, version=stat.version + 1, group=beside + group)
    fleet.admin.set(path, listing.encode_version_2(found.marks, header))


@pytest.mark.heavy
@pytest.mark.parametrize("old_group_exists", [True, False])
def test_a_subfolder_with_a_former_group_is_tried_on_the_hosts_of_the_top(fleet, old_group_exists):
    fleet.push({"sub/a": "1", "sub/deep/a": "1", "same/a": "1"}).ends(0)
    if old_group_exists:
        fleet.admin.create("/shop/old")
    for name, group in (("sub", "/shop/old"), ("sub/deep", "/shop/typo"), ("same", "/shop/old")):
        leave_old_group(fleet, f"/shop/app/{name}", group)
    fleet.follow(1, then=NOT_BAD)
    fleet.push({"sub/deep/a": "bad"}).ends(1, "1 host went back")
    fleet.push({"sub/deep/a": "2", "site.conf": "v2"}).ends(0, "trying on")
    groups = [named(fleet.admin, f"/shop/app/{name}")[0] for name in ("sub", "sub/deep", "same")]
    assert groups == ["hosts", "hosts", "old"]


@pytest.mark.heavy
def test_a_subfolder_keeps_a_group_without_a_number_in_which_its_hosts_are(fleet):
    fleet.push({"sub/site.conf": "s1"}).ends(0)
    leave_old_group(fleet, "/shop/app/sub", "/shop/own")
    fleet.admin.create("/shop/own")
    assert "/shop/own has 0 of 1 hosts" in fleet.push({"sub/site.conf": "s2"}, *NO_PATIENCE).ends(1)
    fleet.follow(1)
    own = Host(fleet, "own", "/shop/app/sub", report=("--report", "/shop/own"), then=NOT_BAD)
    wait_until(lambda: own.ran and len(fleet.admin.get_children("/shop/own")) == 2, lambda: own.process.said)
    fleet.push({"sub/site.conf": "bad"}).ends(1, "1 host went back")
    fleet.push({"sub/site.conf": "s2"}).ends(0, "own/live")
    assert named(fleet.admin, "/shop/app/sub") == ("own", None)


@pytest.mark.heavy
def test_a_push_without_changes_adds_the_number_one_to_a_group_that_has_none(fleet):
    fleet.push({"sub/site.conf": "s1"}).ends(0)
    leave_old_group(fleet, "/shop/app/sub", "/shop/own")
    fleet.admin.create("/shop/own")
    own = Host(fleet, "own", "/shop/app/sub", report=("--report", "/shop/own"), then=NOT_BAD)
    wait_until(lambda: own.ran and fleet.admin.get_children("/shop/own"), lambda: own.process.said)
    options = ("--report", "/shop/own", "--wait", "1")
    fleet.push({"site.conf": "s1"}, *options, path="/shop/app/sub", folder="part").ends(0)
    assert named(fleet.admin, "/shop/app/sub") == ("own", 1)


@pytest.mark.heavy
def test_a_deleted_path_that_hosts_still_run_is_tried(fleet):
    (host,) = fleet.follow(1, then=NOT_BAD)
    wait_until(lambda: fleet.reports()[0].runs, lambda: host.process.said)
    fleet.admin.delete("/shop/app", recursive=True)
    fleet.push({"site.conf": "bad"}, *REPORT).ends(1, "trying on", "no file was written")
    assert (fleet.admin.exists("/shop/app"), host.ran[-1]) == (None, "v1")
    fleet.push({"site.conf": "v2"}, *REPORT).ends(0, "trying on", "applied by 1")
    assert named(fleet.admin, "/shop/app") == ("hosts", 1)


@pytest.mark.heavy
def test_a_deleted_path_excuses_no_host_that_was_well(fleet):
    (other,) = fleet.follow(1)
    picky = Host(fleet, "picky", "/shop/app", then=NOT_BAD)
    wait_until(lambda: sum(bool(each.runs) for each in fleet.reports()) == 2, lambda: picky.process.said)
    fleet.admin.delete("/shop/app", recursive=True)
    said = fleet.push({"site.conf": "bad"}, *REPORT).ends(1, "no file was written", "picky/live has gone back")
    assert (fleet.admin.exists("/shop/app"), picky.ran[-1]) == (None, "v1")
    # The order of the waves is open. A host that has passed can go back only to what the path holds.
    assert ("may still run the trial's files" in said) == (other.ran[-1] == "bad")


@pytest.mark.heavy
def test_a_first_push_is_not_tried_on_hosts_that_wait_without_files(fleet):
    fleet.follow(1)
    new = Host(fleet, "new", "/shop/new")
    wait_until(lambda: sum(bool(each.session_id) for each in fleet.reports()) == 2, lambda: new.process.said)
    said = fleet.push({"site.conf": "n1"}, *REPORT, path="/shop/new", folder="first").ends(0, "applied by 1")
    assert "checking on" not in said


@pytest.mark.heavy
def test_a_push_that_waits_for_a_host_keeps_its_place(fleet):
    (host,) = fleet.follow(1)
    older = fleet.push({"site.conf": "v2"}, "--wait", "2").says("waiting, because")
    newer = fleet.push({"site.conf": "v3"}, "--wait", "1", folder="other").says("waiting for the push to")
    fleet.follow(1, name="late")
    newer.ends(0)
    older.says("pushed to")
    assert host.ran == ["v1", "v2", "v3"]


@pytest.mark.heavy
def test_at_once_stops_the_running_and_the_queued_pushes_even_from_above(fleet):
    running, first = held_in_first_wave(fleet, fleet.follow(1), "v2")
    queued = fleet.push({"site.conf": "v3"}, folder="other").says("waiting for the push to")
    urgent = fleet.push({"app/site.conf": "urgent"}, "--at-once", path="/shop", folder="all")
    assert urgent.ends(0).count("stopped the trial of another push to /shop/app") == 2
    first.release()
    for each in (running, queued):
        each.ends(1, "no file was written")
    assert fleet.stored() == "urgent"


@pytest.mark.heavy
def test_a_push_from_above_that_changes_nothing_waits_for_an_earlier_one(fleet):
    older, first = held_in_first_wave(fleet, fleet.follow(1), "v2")
    newer = fleet.push({"app/site.conf": "v1"}, path="/shop", folder="all").says("waiting for the push to")
    first.release()
    newer.ends(0)
    older.says("pushed to")
    assert first.ran == ["v1", "v2", "v1"]


@pytest.mark.heavy
def test_a_push_that_waits_in_another_group_does_not_replace_a_later_one(fleet):
    older = fleet.push({"site.conf": "v2"}, "--report", "/shop/others").says("waiting, because")
    fleet.push({"site.conf": "v3"}, *REPORT, "--wait", "0", folder="other").ends(0)
    fleet._HOST(fleet, "late", "/shop/app", report=("--report", "/shop/others"))
    older.ends(1, "another push has written these files meanwhile")
    assert fleet.stored() == "v3"
    assert fleet.admin.get_acls("/shop/others")[0] == acl(ops="cdrwa", web="cr", watcher="cr")


@pytest.mark.heavy
def test_the_remembered_number_does_not_ask_for_the_hosts_of_an_excluded_part(fleet):
    fleet.push({"part/site.conf": "p1"}).ends(0)
    fleet.follow(1)
    fleet.follow(1, path="/shop/app/part", name="part")
    fleet.push({}, "--wait", "2").ends(0)
    fleet.push({"site.conf": "v2"}, "--exclude", "part").ends(0, "applied by 1")


@pytest.mark.heavy
def test_a_teams_push_makes_a_group_that_names_only_its_roles(tmp_path):
    server = ServerProcess(tmp_path / "data", "--super-digest", acl(super="r")[0].id.id)
    with server, Fleet.on(server.hosts, tmp_path) as fleet:
        for role, user in (("team", "ops"), ("apps", "web")):
            login = f"digest:{acl(**{user: 'r'})[0].id.id}"
            fleet.zkstore("access", f"role:{role}", "--grant", login, "--apply", user="super").ends(0)
        fleet.zkstore("put", "/team", "", "--acl", "role:team:cdrwa,role:apps:r", user="super").ends(0)
        group = ("--report", "/team/hosts")
        fleet.push({"site.conf": "v1"}, path="/team/app").ends(0)
        Host(fleet, "web", "/team/app", report=group, then=NOT_BAD).process.says("the next push with --report")
        fleet.push({"site.conf": "bad"}, *group, path="/team/app").ends(1, "1 host went back")
        fleet.push({"site.conf": "v2"}, path="/team/app").ends(0, "trying on", "applied by 1")
        for path, rights in (("/team/hosts", {"READ", "CREATE"}), ("/team/hosts/trials", {"READ"})):
            entries = {each.id: set(each.acl_list) for each in fleet.admin.get_acls(path)[0]}
            assert (entries.keys(), entries["role", "apps"]) == ({("role", "team"), ("role", "apps")}, rights)
