"""When a host goes back from the files of PATH, and when it tries them again."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.deploy.follow.probation import Probation, Release
from zkstore.deploy.formats.pushed_versions import PushedVersion

ONE, TWO = PushedVersion("one", 1), PushedVersion("two", 2)


class Host:
    """A host with one file, which makes an attempt each second. It fails on the values in `bad`."""

    def __init__(self, *, is_file=False, good=None, path="good"):
        self.probation = Probation(good, is_file=is_file)
        self.now_s, self.loads, self.bad = 0, [], {"bad"}
        self.write(path)

    def write(self, value, pushed=ONE, seconds=20):
        self.path = Release({b"a": value.encode()}, pushed)
        return self.wait(seconds)

    def wait(self, seconds=20):
        """Return what it has loaded since the last call."""
        count = len(self.loads)
        for _ in range(seconds):
            self.now_s += 1
            self.probation.note_path(self.path)
            live = self.probation.fallback or self.path
            if self.loads[-1:] != [value := live.files[b"a"].decode()]:
                self.loads.append(value)
            self.probation.note_result(live, "it fails" if value in self.bad else "", self.now_s)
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
