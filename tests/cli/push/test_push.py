"""`zkstore push` against zkstore and Apache, beside a program that uses kazoo."""

import json
import os
import re
import shlex
from concurrent.futures import ThreadPoolExecutor

import pytest
from kazoo.security import OPEN_ACL_UNSAFE, READ_ACL_UNSAFE, make_digest_acl

from tests.cli.push.steps import AS_OPS, BRIEFLY, OPS, WAIT, before_commit, offered, write
from tests.interop.processes import ServerProcess
from zkstore.cli import push as push_command
from zkstore.cli.main import main
from zkstore.deploy.formats.report_table import Table
from zkstore.deploy.push import local_folder, push_sender, tree_reading
from zkstore.errors import ConnectionLossError


def test_a_preview_shows_lines_and_writes_nothing_and_apply_shows_only_names(push, program, folder):
    assert "create /shop/  (ACL world:anyone:cdrwa)\ncreate /shop/limit\n" in push()
    assert not program.exists("/shop")
    push("--apply")
    write(folder, {"nginx/site.conf": b"listen 80;\nroot /secret;\n"})
    assert "    -root /a;\n    +root /secret;\n" in push()
    assert push("--apply") == "set /shop/nginx/site.conf\nwritten without a trial\npushed to /shop in one txn\n"
    assert push("--apply") == "nothing differs\n"


def test_files_are_stored_byte_for_byte_in_one_txn_with_their_parents(push, program, folder):
    files = {".env": b"\xef\xbb\xbfA=1\r\n", "empty": b"", "über uns/b.bin": bytes(range(256)), ".gitignore": b"x"}
    write(folder, {**files, ".git/HEAD": b"ref", "nginx/.git": b"gitdir: ../.git"})
    (folder / "none").mkdir()
    push("--apply", source=f"{folder}/", path="/teams/shop/")
    for name, data in files.items():
        stored, stat = program.get(f"/teams/shop/{name}")
        assert (stored, stat.czxid) == (data, program.exists("/teams").czxid)
    stored = program.get("/teams/shop/nginx")[0]
    assert re.fullmatch(rb'zkstore pushed\n{"czxid":0,"version":1,"time_ms":\d+}\nsite.conf\n', stored)
    assert program.get("/teams/shop/none")[0] == b"zkstore folder\n"
    assert not program.exists("/teams/shop/.git")


def test_a_programs_write_is_kept_until_the_user_accepts_exactly_that_one(push, program):
    push("--apply")
    program.set("/shop/limit", b"9")
    said = push("--apply", code=1)
    assert "/shop/limit was written by somebody else" in said
    program.set("/shop/limit", b"10")
    said = push("--apply", *offered(said), code=1)
    assert program.get("/shop/limit")[0] == b"10"
    push("--apply", *offered(said))
    assert program.get("/shop/limit")[0] == b"5\n"


def test_copying_a_programs_value_into_the_folder_ends_the_conflict(push, program, folder):
    push("--apply")
    program.set("/shop/limit", b"9")
    for data in (b"9", b"11"):
        write(folder, {"limit": data})
        push("--apply")
    assert program.get("/shop/limit")[0] == b"11"


def test_a_programs_delete_is_a_conflict(push, program):
    push("--apply")
    program.delete("/shop/limit")
    said = push("--apply", code=1)
    assert "/shop/limit was deleted by somebody else" in said
    assert "create /shop/limit" in push("--apply", *offered(said))


def test_only_pushed_files_are_deleted_and_only_with_delete(push, program, folder):
    push("--apply")
    program.create("/shop/own")
    (folder / "limit").unlink()
    assert "to delete it, add --delete" in push("--apply", code=1)
    push("--apply", "--delete")
    assert sorted(program.get_children("/shop")) == ["nginx", "own"]
    program.create("/shop/nginx/lock", ephemeral=True)
    (folder / "nginx").rename(folder / "web")
    assert "holds /shop/nginx/lock, which was not pushed" in push("--apply", "--delete", code=1)


def test_overwrite_replaces_a_folders_own_value(push, program):
    program.create("/shop", b"hello")
    said = push("--apply", code=1)
    assert "replace the value of /shop by a listing" in push("--apply", *offered(said))


def test_without_listings_a_folders_value_stays_and_a_changed_file_needs_overwrite(push, program, folder):
    program.create("/shop", b'{"trusted": true}')
    push("--apply", "--no-listing")
    write(folder, {"nginx/site.conf": b"new"})
    (folder / "limit").unlink()
    push("--apply", "--no-listing", *offered(push("--apply", "--no-listing", code=1)))
    stored = [program.get(f"/shop{path}")[0] for path in ("", "/nginx", "/nginx/site.conf", "/limit")]
    assert stored == [b'{"trusted": true}', None, b"new", b"5\n"]


@pytest.mark.parametrize(
    ("path", "options", "reason"),
    [
        ("/shop/limit", {"ephemeral": True}, "/shop/limit is ephemeral"),
        ("/shop/limit/below", {}, "/shop/limit is a folder on the server"),
        ("/shop/limit", {"acl": [OPS]}, "you may not read /shop/limit"),
        ("/shop/nginx", {"value": b"zkstore folder 2\n"}, "format version 2"),
    ],
)
def test_some_targets_are_refused_even_with_overwrite(push, program, path, options, reason):
    program.ensure_path(path.rpartition("/")[0])
    program.create(path, **options)
    assert reason in push("--apply", "--overwrite", "0x7fffffffffff", code=1)
    assert not program.get("/shop")[0]


@pytest.mark.parametrize(
    ("make", "reason"),
    [
        (lambda path: path.symlink_to("limit"), "odd is a link, which push does not follow; push a copy from `cp -rL`"),
        (lambda path: path.with_name("..data").symlink_to("nginx"), "config/..data instead"),
        (lambda path: write(path, {"/".join(["d" * 203] * 5) + "/f": b""}), "is too long for `zkstore follow`"),
        (os.mkfifo, "odd is a socket, a pipe or a device"),
        (lambda path: path.write_bytes(b"zkstore folder\n"), "odd would be taken for a folder's listing"),
        (lambda path: path.write_bytes(bytes(1_000_001)), "odd has 1,000,001 bytes"),
        (lambda path: path.with_name("a\nb").touch(), r"a\nb' is no valid name"),
        (lambda path: path.with_name(os.fsdecode(b"caf\xe9")).touch(), "is no valid name for a znode; rename it"),
    ],
)
def test_odd_files_are_refused_by_name(push, program, folder, make, reason):
    make(folder / "odd")
    assert reason in push("--apply", code=1)
    assert not program.exists("/shop")


def test_the_longest_path_that_a_follower_takes_is_pushed(push, folder):
    write(folder, {"/".join(["d" * 204] * 5): b""})
    push("--apply")


def test_an_executable_file_is_pushed_with_a_word_on_its_mode(push, folder):
    (folder / "limit").chmod(0o755)
    assert "to run /shop/limit, add x to follow's --mode" in push("--apply")
    assert push("--apply") == "nothing differs\n"


def test_the_size_limit_counts_each_login_behind_auth(push, program, folder):
    write(folder, {f"many/{number}": b"" for number in range(100)})
    flags = ("--apply", "--acl", "auth::cdrwa", "--max-bytes", 25_000, *AS_OPS)
    assert "with your logins in place of each `auth`" in push(*flags, "--auth", "digest:ci:pw", code=1)
    assert not program.exists("/shop")
    push(*flags)


def test_a_folder_that_the_pusher_may_create_but_not_write_is_pushed(push):
    push("--apply", "--acl", "world:anyone:cr")
    assert push("--apply") == "nothing differs\n"


def test_a_source_that_is_no_filled_folder_is_refused(push, folder, tmp_path):
    write(tmp_path, {"clone/.git/HEAD": b"ref"})
    assert "has no files" in push("--apply", "--delete", source=tmp_path / "clone", code=1)
    (tmp_path / "clone/submodule").mkdir()
    assert "has no files" in push("--apply", "--delete", source=tmp_path / "clone", code=1)
    assert "is a file" in push(source=folder / "limit", code=1)
    assert "No such file" in push(source=folder / "missing", code=1)
    (tmp_path / "loop").symlink_to("loop")
    assert "symbolic links" in push(source=tmp_path / "loop", code=1)
    assert "the name is empty" in push(source="", code=2)


def test_a_push_through_a_link_keeps_the_targets_acls(push, program, folder, tmp_path):
    push("--apply")
    program.set_acls("/shop/limit", [OPS])
    write(folder, {"limit": b"6"})
    (tmp_path / "live").symlink_to(folder)
    push("--apply", *AS_OPS, source=tmp_path / "live")
    assert (program.get("/shop/limit")[0], program.get_acls("/shop/limit")[0]) == (b"6", [OPS])


def test_a_link_above_the_folder_that_switches_during_the_read_mixes_no_versions(push, program, tmp_path, monkeypatch):
    write(tmp_path, {f"{version}/tls/{name}": version.encode() for version in "12" for name in ("cert", "key")})
    link = tmp_path / "live"
    link.symlink_to("1")
    data_of = local_folder._data_of

    def read_and_switch(*arguments):
        data = data_of(*arguments)
        link.unlink()
        link.symlink_to("2")
        return data

    monkeypatch.setattr(local_folder, "_data_of", read_and_switch)
    push("--apply", source=link / "tls")
    assert [program.get(f"/shop/{name}")[0] for name in ("cert", "key")] == [b"1", b"1"]


@pytest.mark.parametrize("name", ["renamed", "nginx/limit"])
def test_moving_a_closed_file_does_not_open_it(push, program, folder, name):
    push("--apply")
    program.set_acls("/shop/limit", [OPS])
    (folder / "limit").rename(folder / name)
    assert "needs --acl" in push("--apply", "--delete", *AS_OPS, code=1)
    push("--apply", "--delete", *AS_OPS, "--acl", "auth::cdrwa")
    assert program.get_acls(f"/shop/{name}")[0] == [OPS]
    assert program.get_acls("/shop")[0] == OPEN_ACL_UNSAFE


def test_a_rename_within_a_closed_folder_needs_no_acl(push, program, folder):
    program.create("/shop", acl=[OPS])
    push("--apply", *AS_OPS)
    (folder / "limit").rename(folder / "renamed")
    push("--apply", "--delete", *AS_OPS)
    assert program.get_acls("/shop/renamed")[0] == [OPS]


def test_deleting_an_open_file_does_not_hinder_a_new_one_in_a_closed_folder(push, program, folder):
    push("--apply")
    for path in ("/shop/nginx", "/shop/nginx/site.conf"):
        program.set_acls(path, [OPS])
    (folder / "limit").rename(folder / "nginx/limit")
    push("--apply", "--delete", *AS_OPS)
    assert program.get_acls("/shop/nginx/limit")[0] == [OPS]


def test_a_root_that_everybody_may_only_read_needs_acl(push, program):
    program.set_acls("/", [OPS, *READ_ACL_UNSAFE])
    assert "everybody could read it" in push("--apply", *AS_OPS, code=1)


def offered_acl(said):
    return shlex.split(re.search(r"add (--acl .*)", said)[1])


@pytest.mark.parametrize(("name", "mode"), [("nginx/site.conf", 0o600), ("nginx/site.conf", 0o640), ("nginx", 0o700)])
def test_a_closed_file_is_published_only_with_an_acl_that_says_so(push, program, folder, name, mode):
    (folder / name).chmod(mode)
    said = push("--apply", code=1)
    assert "everybody could read /shop/nginx/site.conf" in said
    assert not program.exists("/shop")
    push("--apply", *AS_OPS, "--acl", "auth::cdrwa", path="/closed")
    push("--apply", *offered_acl(said))
    assert push("--apply") == "nothing differs\n"


def test_the_acl_on_offer_for_a_closed_file_widens_no_znode(push, program, folder):
    push("--apply", *AS_OPS, "--acl", "auth::cdrwa,world:anyone:r")
    write(folder, {"limit": b"6"})
    (folder / "limit").chmod(0o600)
    offer = offered_acl(push("--apply", *AS_OPS, code=1))
    assert offer[1].endswith("world:anyone:r")
    for path in ("/shop/nginx", "/shop/nginx/site.conf"):
        program.set_acls(path, [OPS])
    write(folder, {"nginx/key": b"secret"})
    assert "add --acl" not in push("--apply", *AS_OPS, code=1)
    (folder / "nginx/key").unlink()
    push("--apply", *AS_OPS, *offer)


@pytest.mark.parametrize(("umask", "login", "code"), [(0o077, AS_OPS, 0), (0o022, (), 0), (0o022, AS_OPS, 1)])
def test_a_strict_umask_or_a_closed_folder_without_a_login_marks_no_secret(push, folder, umask, login, code):
    (folder / "limit").chmod(0o600)
    folder.chmod(0o700)
    os.umask(umask)
    push("--apply", *login, code=code)


def test_a_private_acl_is_refused_if_it_closes_nothing_and_otherwise_names_what_stays_public(push, program, folder):
    private = ("--apply", *AS_OPS, "--acl", "auth::cdrwa")
    push("--apply")
    assert push(*private) == "nothing differs\n"
    write(folder, {"limit": b"6"})
    assert "--acl is only for new znodes" in push(*private, code=1)
    assert program.get("/shop/limit")[0] == b"5\n"
    for number in (b"7", b"8"):
        write(folder, {"limit": number, "token": number})
        assert re.findall(r"still read (\S+),", push(*private)) == ["/shop/limit"]


def test_a_hidden_digest_of_the_pushers_own_is_kept(push, program):
    acl = [make_digest_acl("ops", "pw", read=True, write=True, create=True, delete=True)]
    program.create("/shop", acl=acl)
    push("--apply", *AS_OPS)
    assert program.get("/shop/nginx/site.conf")[0]
    assert "you may not read /shop/limit" in push(path="/shop/limit", code=1)


def test_a_txn_at_the_servers_limit_is_sent_and_one_byte_more_is_not(push, program, folder):
    write(folder, {"big": bytes(600_000), "fill": bytes(448_000)})
    size = int(re.search(r"would have ([\d,]+) bytes", push("--apply", code=1))[1].replace(",", ""))
    write(folder, {"fill": bytes(448_000 + 0xFFFFF - size + 1)})
    assert "would have 1,048,576 bytes" in push("--apply", "--max-bytes", 0xFFFFF, code=1)
    write(folder, {"fill": bytes(448_000 + 0xFFFFF - size)})
    push("--apply", "--max-bytes", 0xFFFFF)
    assert program.exists("/shop/big").dataLength == 600_000


def test_a_write_between_the_plan_and_the_txn_is_not_claimed(push, program, folder, monkeypatch):
    push("--apply")
    write(folder, {"new": b"1"})

    def write_first(commit):
        program.set("/shop/limit", b"9")
        return commit()

    before_commit(monkeypatch, write_first)
    assert "/shop/limit was written by somebody else" in push("--apply", code=1)
    assert not program.exists("/shop/new")


def test_a_programs_subtrees_that_come_and_go_below_the_path_do_not_hinder_a_push(push, program, folder, monkeypatch):
    push("--apply")
    write(folder, {"limit": b"6"})
    read = tree_reading.read

    async def read_during_a_job(*arguments):
        program.create("/shop/jobs/one/state", makepath=True)
        await read(*arguments)
        program.delete("/shop/jobs", recursive=True)

    monkeypatch.setattr(tree_reading, "read", read_during_a_job)
    push("--apply")
    assert program.get("/shop/limit")[0] == b"6"


@pytest.mark.parametrize("is_applied", [True, False])
def test_after_a_lost_reply_the_push_is_applied_once(push, program, monkeypatch, is_applied):
    async def lose_reply(commit):
        if is_applied:
            await commit()
        raise ConnectionLossError("lost")

    before_commit(monkeypatch, lose_reply)
    assert "create /shop/limit" in push("--apply")
    assert program.exists("/shop").version == 1


def test_after_five_lost_replies_the_outcome_is_called_unknown(push, monkeypatch):
    async def lose_request(_):
        raise ConnectionLossError("lost")

    before_commit(monkeypatch, lose_request, times=5)
    assert "to see whether it was applied" in push("--apply", code=1)


def test_a_push_gives_up_when_its_servers_stay_away_and_calls_the_outcome_unknown(
    folder, tmp_path, monkeypatch, capsys
):
    async def stop_server(commit):
        server.close()
        await commit()

    server = ServerProcess(tmp_path / "data")
    server.start()
    before_commit(monkeypatch, stop_server)
    monkeypatch.setattr(push_sender, "_OUTAGE_S_MAX", 1)
    assert main(["push", str(folder), "/shop", "--apply", "--server", server.hosts]) == 1
    said = capsys.readouterr().err
    assert "no server has answered for 1 s" in said
    assert "to see whether it was applied" in said


def test_pushes_at_the_same_time_leave_one_whole_folder(hosts, chroot, program, tmp_path):
    def push_version(number):
        source = tmp_path / str(number)
        write(source, dict.fromkeys(("a/file", "b/file", "file"), b"%d" % number))
        return push_command.main([str(source), "/shop", "--apply", "--server", hosts + chroot])

    with ThreadPoolExecutor() as pool:
        assert list(pool.map(push_version, range(4))) == [0] * 4
    assert len({program.get(f"/shop/{name}")[0] for name in ("a/file", "b/file", "file")}) == 1


# --- waiting for followers ------------------------------------------------------------------------


def push_first(push, count):
    """Name the number before the hosts report, since they would not answer a later write of the listing."""
    push(*WAIT, count, "--timeout", "1ms", code=1)


def test_followers_of_the_path_or_of_a_part_that_did_not_change_count(push, report, folder):
    push_first(push, 2)
    for host in ("web1", "web2"):
        report(host, "/shop/nginx")
    write(folder, {"limit": b"6"})
    assert "applied by 2 followers\n" in push("--apply")
    report("web2")
    assert push(*WAIT, 2) == "nothing differs\napplied by 2 followers\n"
    assert "2 of 3 hosts" in push(*WAIT, 3, *BRIEFLY, code=1)


def test_a_push_that_changes_nothing_waits_for_the_current_state(push, report):
    push_first(push, 1)
    report("web1")
    report("web2", behind=1)
    assert "web2 (/followers/web2) has not applied it yet" in push(*WAIT, 1, *BRIEFLY, code=1)


def test_a_push_without_changes_or_options_waits_only_for_the_present_hosts(push, report):
    push_first(push, 2)
    report("web1")
    assert push("--apply", *BRIEFLY) == "nothing differs\napplied by 1 follower\n"
    assert "1 of 2 followers" in push("--apply", "--report", "/followers", *BRIEFLY, code=1)
    report("web1", behind=1)
    assert "has not applied it yet" in push("--apply", *BRIEFLY, code=1)


def test_a_follower_of_another_path_does_not_count(push, report):
    push_first(push, 1)
    report("web1", "/shopping")
    assert "/shopping, which is not part of this push" in push(*WAIT, 1, *BRIEFLY, code=1)


def test_two_folders_can_share_a_group(push, report):
    push_first(push, 1)
    report("web1")
    report("mail1", "/mail", problem="the check failed")
    assert "applied by 1 follower\n" in push(*WAIT, 1)


def test_a_follower_of_a_missing_part_fails_the_wait(push, report):
    push_first(push, 1)
    report("web1")
    report("web2", "/shop/gone")
    assert "/shop/gone, which does not exist" in push(*WAIT, 1, code=1)


def test_a_report_from_before_a_wipe_does_not_count(push, report):
    push_first(push, 1)
    report("web1", behind=-1_000_000)
    assert "web1 (/followers/web1) has not applied it yet" in push(*WAIT, 1, *BRIEFLY, code=1)


def test_an_unreadable_report_is_no_success(push, report):
    push_first(push, 1)
    report("web1")
    report("web2", acl=[OPS])
    assert "you may not read 1 of the reports" in push(*WAIT, 1, *BRIEFLY, code=1)


def test_the_timeout_also_ends_a_wait_whose_servers_left_right_after_the_push(folder, tmp_path, monkeypatch, capsys):
    async def stop_server(commit):
        await commit()
        server.close()

    server = ServerProcess(tmp_path / "data")
    server.start()
    before_commit(monkeypatch, stop_server)
    assert main(["push", str(folder), "/shop", *WAIT, "1", *BRIEFLY, "--server", server.hosts]) == 1
    assert "it is unknown who has applied it" in capsys.readouterr().err


def test_each_host_is_named_with_its_error_once_all_have_reported(push, report, monkeypatch):
    push_first(push, 2)
    report("web1", problem="the check failed")
    report("web2", behind=1)
    judge = Table.arrival

    def judge_and_report(self):
        verdict = judge(self)
        if verdict.late:
            report("web2", problem="the disk is full")
        return verdict

    monkeypatch.setattr(Table, "arrival", judge_and_report)
    said = push(*WAIT, 2, code=1)
    assert "web1 (/followers/web1): the check failed" in said
    assert "web2 (/followers/web2): the disk is full" in said


@pytest.mark.parametrize(
    "flags",
    [
        "--wait 1",
        "--report /g --wait 1",
        "--no-listing --label v1",
        "--label=",
        "--no-listing --delete",
        "--overwrite x",
        "--no-listing --merge a",
        "--apply --exit-code",
        "--exclude ../a",
        "--merge /",
        "--keep 0x1",
        "--exclude " + "*a" * 30,
    ],
)
def test_options_that_could_do_nothing_are_wrong_usage(push, flags):
    assert "usage: zkstore push DIR PATH" in push(*flags.split(), code=2)


# --- labels, the remembered group, and JSON -------------------------------------------------------


def test_a_push_names_the_one_that_it_replaces_and_naming_a_group_keeps_that_label(push, folder):
    push("--apply", "--label", "first")
    push(*WAIT, 0)
    assert push("--apply", "--label", "same files") == "nothing differs\napplied by 0 followers\n"
    write(folder, {"nginx/site.conf": b"other"})
    assert re.search(r"this replaces first, from [\d.]+ s ago\n", push())
    assert "this replaces first" in push("--apply", "--label", "second")
    write(folder, {"limit": b"6"})
    assert "this replaces second" in push("--apply")


def test_wait_needs_a_group_and_writes_nothing_without_one(push, program):
    assert "--wait needs --report GROUP" in push("--apply", "--wait", 1, code=1)
    assert not program.exists("/shop")


def test_a_push_above_a_folder_keeps_the_group_of_that_folder(push, folder):
    push("--apply")
    push(*WAIT, 0, source=folder / "nginx", path="/shop/nginx")
    write(folder, {"nginx/site.conf": b"other"})
    push("--apply")
    assert "applied by 0" in push("--apply", source=folder / "nginx", path="/shop/nginx")


def test_json_is_alone_on_stdout_and_has_no_values(hosts, chroot, program, folder, capsys):
    def told(*flags):
        main(["push", str(folder), "/shop", "--server", hosts + chroot, "--json", *flags])
        return json.loads(capsys.readouterr().out)

    assert told("--apply", "--label", "first")["outcome"] == "written"
    assert told()["outcome"] == "unchanged"
    write(folder, {"limit": b"s3cret"})
    preview = told()
    assert (preview["outcome"], preview["changes"]) == ("previewed", [{"verb": "set", "path": "/shop/limit"}])
    assert preview["replaces"]["label"] == "first"
    assert "s3cret" not in str(preview)
    program.set("/shop/limit", b"7")
    refused = told("--apply")
    assert refused["outcome"] == "refused"
    assert "/shop/limit was written by somebody else" in refused["problems"][0]


def test_json_also_tells_of_a_folder_that_cannot_be_read(tmp_path, capsys):
    assert main(["push", str(tmp_path / "missing"), "/shop", "--json"]) == 1
    result = json.loads(capsys.readouterr().out)
    assert (result["outcome"], result["problems"]) == ("failed", [f"{tmp_path}/missing: No such file or directory"])
