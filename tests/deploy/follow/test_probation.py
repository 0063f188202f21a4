"""When a host goes back from the files of PATH, and when it tries them again."""

from itertools import pairwise
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.deploy.follow.probation import Probation, Release
from zkstore.deploy.formats.pushed_versions import PushedVersion

ONE, TWO = PushedVersion("one", 1), PushedVersion("two", 2)


class Host:
    """A host with one file, which makes an attempt each second. It fails on the values in `bad`."""

    def __init__(self, *, is_file=False, good=None, path="good", pushed=ONE, seed=0):
        self.probation = Probation(good, is_file=is_file, random=Random(seed))
        self.now_s, self.loads, self.bad = 0, [], {"bad"}
        self.check_s = 0  # how long its health check takes to fail
        self.starts_again_s = 0  # until when its command fails on good files
        self.start_s = 0  # how long its service takes to start
        self.loaded_at_s = []
        self.has_listing = self.names_hosts = True
        self.write(path, pushed)

    def write(self, value, pushed=ONE, seconds=6):
        self.path = Release({b"a": value.encode()}, pushed)
        return self.wait(seconds)

    def wait(self, seconds=6):
        """Return what it has loaded since the last call."""
        count = len(self.loads)
        for _ in range(seconds):
            self.now_s += 1
            self.probation.note_path(self.path, has_listing=self.has_listing, names_hosts=self.names_hosts)
            live = self.probation.fallback or self.path
            if self.loads[-1:] != [value := live.files[b"a"].decode()]:
                self.loads.append(value)
                self.loaded_at_s.append(self.now_s)
            if value not in self.bad and self.now_s < self.starts_again_s:
                self.probation.note_result(live, "it cannot start", self.now_s, checked_at_s=None)
            else:
                problem = "it fails" if value in self.bad or self.now_s < self.loaded_at_s[-1] + self.start_s else ""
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


def test_a_push_that_only_brings_a_label_ends_the_wait_but_does_not_make_a_failed_edit_final():
    host = Host()
    assert (host.write("bad"), host.write("bad", ONE._replace(label="new"))) == (["bad", "good"],) * 2


def test_a_write_that_changes_no_file_is_no_reason_to_try_again_even_if_its_version_is_unknown():
    host = Host()
    host.write("bad")
    assert host.write("bad", None, 3) + host.write("bad", ONE._replace(is_edited=True), 3) == []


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
    assert host.write("bad", seconds=min(refused_s + 5, 40)) == loads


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


def test_a_host_that_fails_on_its_old_files_too_returns_to_the_edit():
    host = Host()
    host.bad.add("good")
    assert host.write("bad", seconds=15) == ["bad", "good", "bad"]


def test_a_host_takes_an_early_password_once_the_old_one_fails():
    host = Host()
    host.write("bad")
    host.bad = {"good"}
    assert host.wait() == ["bad"]


def stays_s(host, value):
    """Return how long the host has stayed on a value each time."""
    return [
        end - start for load, (start, end) in zip(host.loads, pairwise(host.loaded_at_s), strict=False) if load == value
    ]


@pytest.mark.parametrize(
    ("bad", "waits_on", "first_s", "tries", "tries_s"),
    [
        ({"bad"}, "good", [10, 20, 40, 80, 160, 320], "bad", [4, 4, 7, 4, 13, 4, 7, 4]),
        ({"bad", "good"}, "bad", [90, 180, 360], "good", [4] * 8),
    ],
)
def test_the_waits_double_up_to_a_quarter_of_an_hour(bad, waits_on, first_s, tries, tries_s):
    host = Host()
    host.bad = bad
    host.write("bad", seconds=10_000)
    waits_s = stays_s(host, waits_on)[1:]
    for wait_s, least_s in zip(waits_s, first_s + [450] * len(waits_s), strict=False):
        assert least_s <= wait_s <= 2 * least_s + 2
    assert len(waits_s) > 10
    assert stays_s(host, tries)[tries == "good" :][:8] == tries_s


@pytest.mark.parametrize("start_s", [10, 45, 85])
def test_a_good_edit_restarts_a_slow_service_only_three_times(start_s):
    host = Host()
    host.wait(start_s)
    host.start_s = start_s
    assert host.write("better", seconds=1000) == ["better", "good", "better"]


@pytest.mark.parametrize(("start_s", "within_s"), [(10, 400), (20, 3600), (45, 4 * 3600)])
def test_an_edit_that_slows_the_start_passes_in_the_end(start_s, within_s):
    host = Host()
    host.write("better", seconds=0)
    for _ in range(within_s):
        host.start_s = start_s if host.probation.fallback is None else 0
        host.wait(1)
    assert host.probation.good == host.path


def test_a_bad_edit_that_nobody_corrects_breaks_a_host_for_two_percent_of_two_days_and_never_for_a_minute():
    host = Host()
    host.write("bad", seconds=48 * 3600)
    assert sum(stays_s(host, "bad")) < 0.02 * 48 * 3600
    assert max(stays_s(host, "bad")) < 60


def host_in_a_long_retry():
    host = Host()
    host.write("bad")
    while host.loads.count("bad") <= 16:
        host.wait(1)
    assert host.wait(10) == []
    return host


def test_a_second_bad_edit_cuts_a_long_retry_short():
    host = host_in_a_long_retry()
    host.bad.add("worse")
    assert host.write("worse") == ["worse", "good"]


def test_a_trial_cuts_a_long_retry_short():
    host = host_in_a_long_retry()
    host.probation.postpone_edit(host.now_s)
    assert host.wait() == ["good"]


def test_hosts_do_not_try_an_edit_again_in_step():
    hosts = [Host(seed=seed) for seed in range(20)]
    for host in hosts:
        host.write("bad", seconds=30)
    assert len({host.loaded_at_s[3] for host in hosts}) > 5


def test_a_short_outage_never_leaves_a_host_on_a_bad_edit_for_long():
    host = Host()
    host.write("bad", seconds=5000)
    earlier = len(stays_s(host, "bad"))
    for _ in range(10):
        host.bad.add("good")
        host.wait(8)
        host.bad.remove("good")
        host.wait(100)
    assert 10 <= max(stays_s(host, "bad")[earlier:]) <= 24


def test_blips_on_the_good_files_do_not_put_off_the_next_try():
    host = Host()
    host.write("bad")
    for _ in range(11):
        for host.bad in ({"good"}, set()):
            host.wait(1)
    assert host.loads == ["good", "bad", "good", "bad"]


def test_a_host_tries_no_edit_during_a_trial_or_right_after_it():
    host = Host()
    host.write("bad")
    for _ in range(100):
        host.probation.postpone_edit(host.now_s)
        assert host.wait(1) == []
    assert (host.wait(8), host.wait(13)[:1]) == ([], ["bad"])


def test_a_failing_edit_is_no_excuse_in_a_trial_unless_the_good_files_have_failed_too():
    host = Host()
    host.bad.add("good")
    host.write("bad", seconds=2)
    assert host.probation.is_going_back
    host.wait(10)
    assert not host.probation.is_going_back


def test_a_push_to_a_path_that_names_no_hosts_is_an_edit():
    host = Host()
    host.names_hosts = False
    assert host.write("bad", TWO) == ["bad", "good"]
    host.names_hosts = True  # Naming them tries nothing.
    assert host.write("bad", TWO) == []


def test_a_restart_tries_the_edit_again_and_knows_a_push_that_it_has_missed():
    assert Host(good=Release({b"a": b"good"}, ONE), path="bad").loads == ["bad", "good"]
    assert Host(good=Release({b"a": b"good"}, PushedVersion("earlier", 0)), path="bad").loads == ["bad"]


VALUES = st.sampled_from(["good", "better", "bad", "worse"])


@given(st.lists(st.tuples(VALUES, st.integers(1, 10))))
def test_after_any_edits_a_host_is_well_and_runs_the_last_one_unless_that_is_bad(edits):
    host = Host()
    host.bad.add("worse")
    for value, seconds in edits:
        host.write(value, seconds=seconds)
    host.wait()
    last = host.path.files[b"a"].decode()
    assert host.loads[-1] == last or last in host.bad
    assert {*host.loads[-1:], *host.wait(4)} - host.bad  # It may be trying a bad one again.


@given(st.lists(st.tuples(VALUES, st.sets(VALUES), st.integers(1, 300)), min_size=1), st.integers(0, 60), st.data())
def test_whatever_came_before_a_host_ends_on_the_stored_files_once_they_work(days, start_s, data):
    host = Host(seed=data.draw(st.integers()))
    host.start_s = start_s
    for value, host.bad, seconds in days:
        host.write(value, seconds=seconds)
    host.bad = data.draw(st.sets(VALUES)) - {value}
    host.wait(1200)
    assert (host.loads[-1], host.wait(1000), host.probation.good) == (value, [], host.path)
