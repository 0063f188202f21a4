"""When a host goes back from the files of PATH, and when it tries them again."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.deploy.follow.probation import Probation, Release
from zkstore.deploy.formats.pushed_versions import PushedVersion

ONE, TWO = PushedVersion("one", 1), PushedVersion("two", 2)


class Host:
    """A host with one file, which makes an attempt each second. It fails on the values in `bad`."""

    def __init__(self, *, is_file=False, good=None, path="good", pushed=ONE):
        self.probation = Probation(good, is_file=is_file)
        self.now_s, self.loads, self.bad = 0, [], {"bad"}
        self.check_s = 0  # how long its health check takes to fail
        self.starts_again_s = 0  # until when its command fails on good files
        self.has_listing = True
        self.write(path, pushed)

    def write(self, value, pushed=ONE, seconds=20):
        self.path = Release({b"a": value.encode()}, pushed)
        return self.wait(seconds)

    def wait(self, seconds=20):
        """Return what it has loaded since the last call."""
        count = len(self.loads)
        for _ in range(seconds):
            self.now_s += 1
            self.probation.note_path(self.path, has_listing=self.has_listing)
            live = self.probation.fallback or self.path
            if self.loads[-1:] != [value := live.files[b"a"].decode()]:
                self.loads.append(value)
            if value not in self.bad and self.now_s < self.starts_again_s:
                self.probation.note_result(live, "it cannot start", self.now_s, checked_at_s=None)
            else:
                problem = "it fails" if value in self.bad else ""
                self.probation.note_result(live, problem, self.now_s, checked_at_s=self.now_s - self.check_s)
        return self.loads[count:]


def test_a_host_goes_back_from_an_edit_that_has_failed_for_three_seconds_and_takes_the_fix():
    host = Host()
    assert (host.write("bad", seconds=4), host.wait(), host.probation.reason) == (["bad"], ["good"], "it fails")
    assert (host.write("better"), host.write("bad")) == (["better"], ["bad", "better"])


def test_a_shorter_failure_is_forgiven():
    host = Host()
    host.write("bad", seconds=3)
    host.bad = set()
    assert host.wait() == []


def test_a_push_is_final_even_with_the_files_of_a_failed_edit_and_leaves_nothing_to_go_back_to():
    host = Host()
    host.bad.add("worse")
    assert (host.write("bad"), host.write("bad", TWO), host.write("worse", TWO)) == (
        ["bad", "good"],
        ["bad"],
        ["worse"],
    )


@pytest.mark.parametrize("earlier", [None, ONE])
def test_a_change_in_a_folder_without_listings_is_final(earlier):
    host = Host(pushed=earlier)
    host.has_listing = False
    assert (host.write("bad", None), host.write("good", None)) == (["bad"], ["good"])


def test_the_loss_of_a_listing_alone_does_not_make_a_failed_edit_final():
    host = Host()
    assert host.write("bad") == ["bad", "good"]
    host.has_listing = False
    assert host.write("bad", None) == []


def test_a_new_label_alone_does_not_make_a_failed_edit_final():
    host = Host()
    assert (host.write("bad"), host.write("bad", ONE._replace(label="new"))) == (["bad", "good"], [])


def test_a_write_that_changes_no_file_is_no_reason_to_try_again_even_if_its_version_is_unknown():
    host = Host()
    host.write("bad")
    assert host.write("bad", None) + host.write("bad", ONE._replace(is_edited=True)) == []


@pytest.mark.parametrize(("is_edited", "loads"), [(True, ["bad", "good"]), (False, ["bad"])])
def test_an_edit_of_one_followed_file_is_no_push_although_its_folder_has_had_one(is_edited, loads):
    assert Host(is_file=True).write("bad", TWO._replace(is_edited=is_edited)) == loads


def test_a_check_that_has_waited_for_long_need_not_fail_twice():
    host = Host()
    host.check_s = 10
    assert host.write("bad", seconds=2) == ["bad", "good"]


@pytest.mark.parametrize(("refused_s", "loads"), [(15, ["bad", "good"]), (100, ["bad", "good", "bad"])])
def test_a_host_waits_for_a_supervisor_that_refuses_to_restart_at_once(refused_s, loads):
    host = Host()
    host.starts_again_s = host.now_s + refused_s
    assert host.write("bad", seconds=60) == loads


def test_edits_that_keep_coming_do_not_hide_a_failure():
    host = Host()
    host.bad |= {"bad 1", "bad 2"}
    assert host.write("bad 1", seconds=2) + host.write("bad 2", seconds=3) == ["bad 1", "bad 2", "good"]


def test_the_undo_of_a_fix_is_an_edit_but_a_push_that_keeps_a_shared_file_is_final():
    host = Host()
    host.write("fixed", TWO)
    assert host.write("bad", ONE._replace(is_edited=True)) == ["bad", "fixed"]
    assert host.write("bad", PushedVersion("three", 3, is_edited=True)) == ["bad"]


def test_an_edit_after_a_push_that_a_host_has_missed_is_on_probation():
    host = Host(good=Release({b"a": b"good"}, ONE), path="bad", pushed=TWO._replace(is_edited=True))
    assert host.loads == ["bad", "good"]


def test_a_host_that_was_not_well_keeps_an_edit():
    assert Host(path="bad").loads == ["bad"]
    host = Host()
    host.bad.add("good")
    assert host.wait() + host.write("bad") == ["bad"]


def test_a_host_that_fails_on_its_old_files_too_ends_on_the_edit():
    host = Host()
    host.bad.add("good")
    assert host.write("bad") == ["bad", "good", "bad"]


def test_a_host_takes_an_early_password_once_the_old_one_fails():
    host = Host()
    host.write("bad")
    host.bad = {"good"}
    assert host.wait() == ["bad"]


def test_each_outage_makes_a_host_try_the_edit_once_and_return():
    host = Host()
    host.write("bad")
    for _ in range(2):
        host.bad.add("good")
        assert host.wait(100) == ["bad", "good"]
        host.bad.remove("good")
        assert host.wait() == []


def test_a_restart_tries_the_edit_again_and_knows_a_push_that_it_has_missed():
    assert Host(good=Release({b"a": b"good"}, ONE), path="bad").loads == ["bad", "good"]
    assert Host(good=Release({b"a": b"good"}, PushedVersion("earlier", 0)), path="bad").loads == ["bad"]


@given(st.lists(st.tuples(st.sampled_from(["good", "better", "bad", "worse"]), st.integers(1, 10))))
def test_after_any_edits_a_host_is_well_and_runs_the_last_one_unless_that_is_bad(edits):
    host = Host()
    host.bad.add("worse")
    for value, seconds in edits:
        host.write(value, seconds=seconds)
    host.wait()
    last = host.path.files[b"a"].decode()
    assert host.loads[-1] not in host.bad
    assert host.loads[-1] == last or last in host.bad
