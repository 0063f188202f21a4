"""`zkstore push` beside other writers: what it keeps, names and leaves out."""

import re
import shlex
import time

import pytest
from kazoo.security import READ_ACL_UNSAFE

from tests.cli.push.steps import AS_OPS, BRIEFLY, OPS, WAIT, before_commit, offered, write
from tests.waiting import wait_until
from zkstore.deploy.formats import listing
from zkstore.deploy.formats.listing import Header

MERGE = ("--apply", "--merge", "limit")
TIME = r"on \d{4}-\d\d-\d\d \d\d:\d\d:\d\d"


def values(program, *names):
    return [program.get(f"/shop/{name}")[0] if program.exists(f"/shop/{name}") else None for name in names]


# --- --merge --------------------------------------------------------------------------------------


def test_a_refusal_says_when_and_offers_a_merge_that_keeps_only_that_file(push, program, folder):
    write(folder, {"nginx/a[1]": b"1", "a[1]": b"1"})
    push("--apply")
    program.set("/shop/a[1]", b"9")
    write(folder, {"limit": b"6"})
    said = push("--apply", code=1)
    assert re.search(rf"was written by somebody else {TIME}", said)
    said = push("--apply", *shlex.split(re.search(r"add (--merge .*)", said)[1]))
    assert "--keep lets that win" in said
    assert values(program, "a[1]", "limit") == [b"9", b"6"]
    assert b"sha256" not in program.get("/shop/nginx")[0]


def test_a_glob_does_not_publish_the_digest_of_a_closed_znode(push, program, folder):
    write(folder, {"flags.json": b"{}", "db.json": b"123456"})
    push("--apply")
    program.set_acls("/shop/db.json", [OPS])
    assert "/shop/db.json is closed" in push("--apply", "--merge", "*.json", *AS_OPS, code=1)
    assert b"sha256" not in program.get("/shop")[0]
    push("--apply", "--merge", "flags.json", *AS_OPS)

    write(folder, {"new.json": b"654321"})
    assert "/shop/new.json is closed" in push("--apply", "--merge", "new*", "--acl", "auth::cdrwa", *AS_OPS, code=1)
    program.set_acls("/shop", [OPS])
    push("--apply", "--merge", "*.json", "--acl", "auth::cdrwa", *AS_OPS)


def test_a_shared_file_follows_the_one_side_that_has_changed_it(push, program, folder):
    push(*MERGE)
    write(folder, {"limit": b"6"})
    assert "set /shop/limit" in push(*MERGE)
    program.set("/shop/limit", b"9")
    version = program.exists("/shop").version
    assert re.fullmatch(rf"keep /shop/limit, as somebody else wrote it {TIME}\nnothing to write\n", push(*MERGE))
    assert program.exists("/shop").version == version
    push("--merge", "limit", "--exit-code")
    program.set("/shop/limit", b"6")
    write(folder, {"limit": b"7"})
    push(*MERGE)
    assert values(program, "limit") == [b"7"]


def test_overwrite_replaces_a_file_that_both_sides_have_changed_but_no_kept_one(push, program, folder):
    flags = ("--apply", "--merge", "*")
    push(*flags)
    program.set("/shop/nginx/site.conf", b"theirs")
    program.set("/shop/limit", b"9")
    write(folder, {"limit": b"6"})
    said = push(*flags, code=1)
    assert "/shop/limit has changed in the folder, but also was written by somebody else" in said
    assert "add --merge" not in said
    push(*flags, *offered(said))
    assert values(program, "limit", "nginx/site.conf") == [b"6", b"theirs"]


def test_a_kept_value_is_still_protected_from_a_push_without_merge(push, program, folder):
    push(*MERGE)
    program.set("/shop/limit", b"9")
    write(folder, {"new": b""})
    push(*MERGE)
    assert "/shop/limit was written by somebody else" in push("--apply", code=1)


@pytest.mark.parametrize("theirs", [b"9", None])
@pytest.mark.parametrize("flag", ["--keep", "--overwrite"])
def test_without_a_base_the_user_chooses_a_side_once(push, program, folder, theirs, flag):
    push("--apply")
    program.set("/shop/limit", theirs) if theirs else program.delete("/shop/limit")
    write(folder, {"limit": b"6"})
    push("--merge", "limit", "--exit-code", code=1)
    said = push(*MERGE, code=1)
    assert "add --merge" not in said
    push(*MERGE, *offered(said, flag))
    push(*MERGE)
    assert values(program, "limit") == [theirs if flag == "--keep" else b"6"]


def test_keep_covers_neither_a_later_write_nor_a_file_with_a_base(push, program, folder):
    push("--apply")
    program.set("/shop/limit", b"8")
    stale = offered(push(*MERGE, code=1), "--keep")
    program.set("/shop/limit", b"9")
    keep = offered(push(*MERGE, *stale, code=1), "--keep")
    push(*MERGE, *keep)
    assert push("--apply", code=1).endswith("add --merge limit\nzkstore push: refused\n")
    write(folder, {"limit": b"6"})
    assert "--keep" not in push(*MERGE, *keep, code=1)


def test_a_shared_file_that_a_program_has_created_first_can_be_kept(push, program):
    program.create("/shop/limit", b"9", makepath=True)
    assert "keep /shop/limit" in push(*MERGE, *offered(push(*MERGE, code=1), "--keep"))
    assert values(program, "limit") == [b"9"]


def test_a_deleted_shared_file_stays_deleted_until_it_changes_but_a_deleted_folder_is_refused(push, program, folder):
    flags = ("--apply", "--merge", "*")
    push(*flags)
    program.delete("/shop/limit")
    write(folder, {"new": b""})
    assert "keep /shop/limit deleted" in push(*flags)
    write(folder, {"limit": b"6"})
    push(*flags, *offered(push(*flags, code=1)))
    program.delete("/shop/nginx", recursive=True)
    assert "/shop/nginx was deleted by somebody else" in push(*flags, code=1)


@pytest.mark.parametrize("left", ["nginx/site.conf", "nginx"])
def test_a_changed_shared_file_that_leaves_the_folder_stays_and_is_no_longer_pushs(push, program, folder, left):
    write(folder, {"nginx/other.conf": b""})
    push("--apply", "--merge", "nginx")
    program.set("/shop/nginx/site.conf", b"theirs")
    (folder / left).rename(folder.with_name("away"))
    assert "no longer push's" in push("--apply", "--delete", "--merge", "nginx")
    assert f"/shop/{left} is on the servers, but was not pushed" in push("--apply", "--delete")
    assert values(program, "nginx/site.conf", "nginx/other.conf") == [b"theirs", None if left == "nginx" else b""]


def test_a_shared_file_that_is_written_during_the_push_neither_stops_it_nor_is_claimed(
    push, program, folder, monkeypatch
):
    push(*MERGE)
    write(folder, {"new": b""})

    def write_first(commit):
        program.set("/shop/limit", b"9")
        return commit()

    before_commit(monkeypatch, write_first, times=5)
    push(*MERGE)
    assert "keep /shop/limit" in push(*MERGE)


def test_a_closed_file_gets_no_offer_of_a_digest(push, program, folder):
    (folder / "limit").chmod(0o600)
    push("--apply", *AS_OPS, "--acl", "auth::cdrwa")
    program.set("/shop/limit", b"9")
    assert "--merge" not in push("--apply", *AS_OPS, code=1)


@pytest.mark.parametrize("flags", [(), ("--no-listing",)])
def test_a_lock_on_a_file_does_not_block_a_push(push, program, folder, flags):
    push("--apply", *flags)
    write(folder, {"limit": b"6"})
    with program.Lock("/shop/limit"):
        said = push("--apply", "--overwrite", "0x7fffffffffff", *flags)
    assert said == "set /shop/limit\nwritten without a trial\npushed to /shop in one txn\n"


def test_a_file_that_becomes_a_folder_is_marked_at_any_depth(push, program, folder):
    write(folder, {"sites/a": b"1"})
    push("--apply")
    (folder / "sites/a").unlink()
    write(folder, {"sites/a/x": b"1"})
    push("--apply", *offered(push("--apply", code=1)))
    assert listing.parse("/shop/sites", program.get("/shop/sites")[0]).marks == {"a": listing.FOLDER}


def test_a_subfolder_is_marked_and_stays_so_while_it_is_excluded(push, program, folder):
    write(folder, {"sites/a": b"1"})
    push("--apply")
    program.set("/shop/sites", b"written by mistake")
    write(folder, {"limit": b"6"})
    assert "/shop/sites has a value" in push("--apply", code=1)
    push("--apply", "--exclude", "sites")
    assert listing.parse("/shop", program.get("/shop")[0]).marks["sites"] == listing.FOLDER


# --- what was not pushed --------------------------------------------------------------------------


def test_ten_topmost_znodes_that_were_not_pushed_are_named_but_no_ephemeral(push, program, folder):
    push("--apply")
    program.create("/shop/member", ephemeral=True)
    assert push("--exit-code") == "nothing differs\n"
    program.create("/shop/nginx/hotfix/a", makepath=True)
    named = "/shop/nginx/hotfix is on the servers, but was not pushed\nnothing to write\n"
    assert push("--exit-code", code=1) == push("--apply", "--delete") == named
    for number in range(11):
        program.create(f"/shop/own{number}")
    said = push()
    assert (said.count("was not pushed"), "and 2 more" in said) == (10, True)
    assert push("--exit-code", "--exclude", "own*", "--exclude", "hotfix") == "nothing differs\n"
    write(folder, {"limit": b"6"})
    push("--exit-code", "--exclude", "own*", "--exclude", "hotfix", code=1)


def test_a_listing_that_needs_an_update_is_no_difference(push):
    push("--apply")
    assert "only listings need an update" in push("--exit-code", "--merge", "limit")


def test_an_excluded_file_is_not_read(push, program, folder):
    write(folder, {"nginx/README.md": b"", "a\nb.md": b""})
    (folder / "link.md").symlink_to("limit")
    assert ".md" not in push("--apply", "--exclude", "*.md")
    assert program.get_children("/shop/nginx") == ["site.conf"]


def test_a_pattern_that_repeats_the_folder_or_the_path_is_refused(push, program, folder):
    write(folder, {"secrets/key": b"1"})
    for pattern in (f"{folder}/secrets/", "/shop/secrets"):
        assert "write '/secrets'" in push("--apply", "--exclude", pattern, code=2)
    assert not program.exists("/shop")
    write(folder, {"shop/secrets": b"2"})
    push("--apply", "--exclude", "/shop/secrets")
    assert program.get_children("/shop/shop") == []


def test_a_list_of_patterns_is_refused_unless_a_file_has_that_name(push, program, folder):
    write(folder, {"a.key": b"1", "limit,old": b"1"})
    assert "write --exclude '*.key' --exclude docs" in push("--apply", "--exclude", "*.key,docs", code=2)
    assert "write --merge '*.key' --merge '*.pem'" in push("--apply", "--merge", "*.{key,pem}", code=2)
    assert not program.exists("/shop")
    assert "limit,old" not in push("--apply", "--exclude", "limit,old")


def test_only_a_pattern_that_matches_neither_a_file_nor_a_znode_is_named(push, program, folder):
    push("--apply")
    program.create("/shop/state")
    write(folder, {"README": b""})
    said = push("--merge", "limit", "--merge", "limt", "--exclude", "state", "--exclude", "README", "--exclude", "*.md")
    assert re.findall(r"push: (.*) matches nothing", said) == ["--merge 'limt'", "--exclude '*.md'"]


def test_a_pattern_with_a_windows_line_end_is_refused_with_its_cause(push):
    assert "white space around it; write --exclude limit" in push("--exclude", "limit\r", code=2)


def test_excluding_the_folder_of_git_causes_no_warning(push, folder):
    write(folder, {".git/HEAD": b""})
    assert "matches nothing" not in push("--exclude", ".git")


@pytest.mark.parametrize("change", [None, "set", "delete"])
def test_an_excluded_file_stays_listed_and_stays_whose_it_was(push, program, folder, change):
    push("--apply")
    if change:
        program.set("/shop/limit", b"9") if change == "set" else program.delete("/shop/limit")
    assert push("--apply", "--exclude", "limit") == "nothing differs\n"
    write(folder, {"limit": b"6", "new": b""})
    assert "limit" not in push("--apply", "--delete", "--exclude", "limit")
    assert "limit" in listing.decode("/shop", program.get("/shop")[0])
    push("--apply", code=1 if change else 0)


def test_a_folder_that_has_left_stays_for_its_excluded_files(push, program, folder):
    write(folder, {"nginx/key": b"1"})
    push("--apply")
    (folder / "nginx").rename(folder.with_name("away"))
    assert "add --delete" in push("--apply", "--exclude", "key", code=1)
    push("--apply", "--delete", "--exclude", "key")
    assert program.get_children("/shop/nginx") == ["key"]
    assert push("--apply", "--exclude", "key") == "nothing differs\n"
    push("--apply", "--delete")
    assert not program.exists("/shop/nginx")


def test_an_unreadable_znode_stops_a_push_only_if_it_is_pushed_and_not_excluded(push, program, folder):
    write(folder, {"key": b"1"})
    push("--apply")
    program.create("/shop/password", acl=[OPS])
    write(folder, {"limit": b"6"})
    assert "/shop/password is on the servers, but was not pushed" in push("--apply", "--delete")
    program.set_acls("/shop/key", [OPS])
    (folder / "key").unlink()
    write(folder, {"limit": b"7"})
    assert "you may not read /shop/key" in push("--apply", "--delete", code=1)
    push("--apply", "--delete", "--exclude", "key")
    assert values(program, "limit", "key") == [b"7", b"1"]


def test_a_wait_ignores_locks_and_what_is_excluded_or_unreadable(push, program, report):
    push(*WAIT, 1, "--timeout", "1ms", code=1)
    program.create("/shop/closed", acl=[OPS])
    program.create("/shop/own/state", makepath=True)
    program.set("/shop", program.get("/shop")[0])
    push("--apply", "--at-once")
    report("web1")
    report("web2", "/shop/closed", problem="the check failed")
    report("web3", "/shop/own/state", problem="the check failed")
    program.set("/shop/own/state", b"1")
    program.create("/shop/limit/lock", ephemeral=True)
    assert "applied by 1 follower\n" in push(*WAIT, 1, "--exclude", "own")


def test_a_wait_is_for_a_kept_value_too(push, program, report):
    push(*MERGE)
    report("web1")
    program.set("/shop/limit", b"9")
    assert "has not applied it yet" in push(*WAIT, 1, *BRIEFLY, "--merge", "limit", code=1)


# --- listings that others have written ------------------------------------------------------------


def test_under_a_listing_that_was_put_back_no_file_changes_without_overwrite(push, program, folder):
    push("--apply")
    program.set("/shop", program.get("/shop")[0])
    write(folder, {"new": b""})
    said = push("--apply", code=1)
    assert re.search(rf"/shop had its listing rewritten by an undo, a restore or by hand {TIME}", said)
    push("--apply", *offered(said))
    write(folder, {"limit": b"6"})
    push("--apply")


def test_a_listing_that_keeps_its_zxid_changes_no_files_owner(push, program, folder):
    write(folder, {"ours": b"1"})
    push("--apply")
    program.set("/shop/limit", b"9")
    data, stat = program.get("/shop")
    header = Header(stat.czxid, stat.version + 1, zxid=stat.mzxid)
    program.set("/shop", listing.encode_version_2(listing.parse("/shop", data).marks, header))
    write(folder, {"ours": b"2"})
    assert re.findall(r"push: (/\S+)", push("--apply", code=1)) == ["/shop/limit"]


def test_listing_1_is_trusted_and_is_upgraded_by_the_first_push_that_writes(push, program, folder):
    txn = program.transaction()
    txn.create("/shop", listing.encode(["frozen", "limit", "nginx"]))
    txn.create("/shop/limit", b"5\n")
    for name in ("frozen", "nginx"):
        txn.create(f"/shop/{name}", listing.encode(["site.conf"]))
        txn.create(f"/shop/{name}/site.conf", b"1")
        write(folder, {f"{name}/site.conf": b"1"})
    txn.commit()
    program.set_acls("/shop/frozen", READ_ACL_UNSAFE)
    assert push("--apply") == "nothing differs\n"
    write(folder, {"limit": b"6"})
    push("--apply")
    assert [listing.is_version_1(data) for data in values(program, "frozen", "nginx")] == [True, False]
    write(folder, {"nginx/site.conf": b"2"})
    push("--apply")


@pytest.mark.parametrize(("flags", "is_final"), [((), False), (("--at-once",), True)])
def test_an_edit_that_a_push_only_takes_over_gets_a_new_time_only_by_force(push, program, folder, flags, is_final):
    def time_ms(path):
        return listing.parse(path, program.get(path)[0]).header.time_ms

    write(folder, {"web/port": b"80", "app/threads": b"4"})
    push("--apply")
    first_ms = time_ms("/shop/web")
    program.set("/shop/web/port", b"bad")
    write(folder, {"web/port": b"bad", "app/threads": b"8"})
    wait_until(lambda: time.time() * 1000 > first_ms + 1)
    push("--apply", *flags)
    assert time_ms("/shop/app") == time_ms("/shop") > first_ms
    assert (time_ms("/shop/web") > first_ms) == is_final
