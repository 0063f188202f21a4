"""A trial's rewrite of a listing, and the version that listings give a path."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.deploy.formats.deploy_trees import file, folder, stat
from zkstore.deploy.formats import listing, listing_comparison, trial_listing
from zkstore.deploy.formats.fleets import Fleet, Fleets
from zkstore.deploy.formats.listing import Header
from zkstore.deploy.formats.pushed_versions import Listings, PushedVersion

MARKS = {"a": listing.NO_MARK, "b": listing.FOREIGN, "c": listing.digest_mark(b"1")}
small = st.integers(0, 4)
headers = st.builds(Header, small, small, st.none() | small, st.none() | st.just("v1"), st.none() | small)
listings = st.just(listing.encode(MARKS)) | headers.map(lambda header: listing.encode_version_2(MARKS, header))


@given(listings, st.integers(1, 4), small, small)
def test_no_number_of_rewrites_changes_whose_the_files_are_or_revives_a_listing(first, czxid, later, version):
    data, now = first, stat(czxid + later, czxid=czxid, version=version)
    pushed_zxid = listing.parse("/a", data).pushed_zxid(now)
    for _ in range(6):
        before, data = data, trial_listing.rewritten("/a", data, now)
        now = now._replace(mzxid=now.mzxid + 10, version=now.version + 1)
        assert listing.parse("/a", data).pushed_zxid(now) == pushed_zxid
        assert listing.parse("/a", data).marks == listing.parse("/a", first).marks
        assert listing_comparison.is_rewrite(before, data)
        assert listing_comparison.is_rewrite(first, data)


@pytest.mark.parametrize("data", [None, b"", b"a program's value", b"zkstore folder\n", b"zkstore pushed\n{\na\n"])
def test_a_value_without_names_or_without_a_header_stays(data):
    assert trial_listing.rewritten("/a", data, stat(5)) == data


def test_other_writes_are_no_rewrites():
    data, now = folder("ab", 5, "v1", time_ms=7)
    rewrite = trial_listing.rewritten("/a", data, now)
    pushed_again = listing.encode_version_2(dict.fromkeys("ab", ""), Header(1, 3, label="v1", time_ms=7))
    assert not listing_comparison.is_rewrite(rewrite, pushed_again)
    assert not listing_comparison.is_rewrite(folder("ab", 9, "v1", time_ms=8)[0], rewrite)  # the undo of a later push
    assert not listing_comparison.is_rewrite(folder("a", 5, "v1", time_ms=7)[0], rewrite)
    assert not listing_comparison.is_rewrite(b"1", b"1")
    assert not listing_comparison.is_rewrite(b"zkstore pushed 3\n", rewrite)


def test_each_change_needs_the_nearest_folder_that_exists():
    changed = ["/shop/a/x", "/shop/new", "/shop/new/deep/y"]
    assert trial_listing.folders_to_rewrite(changed, {"/shop", "/shop/a", "/shop/b"}) == {"/shop", "/shop/a"}


@pytest.fixture
def tree():
    return {
        "/shop": folder(["a", "b", "empty"], 10, "one", time_ms=1000, group="/hosts"),
        "/shop/a": folder("x", 20, "two", time_ms=500),  # Its pusher's clock is behind.
        "/shop/a/x": file(20),
        "/shop/a/own": file(15),
        "/shop/b": folder("y", 10, "one", time_ms=1000, group="/others"),
        "/shop/b/y": file(10),
        "/shop/empty": folder("", 10),
    }


@pytest.mark.parametrize(
    ("path", "label"),
    [("/shop", "two"), ("/shop/a/x", "two"), ("/shop/b", "one"), ("/shop/b/y", "one"), ("/shop/empty", "one")],
)
def test_a_path_has_the_version_of_the_last_push_in_it(tree, path, label):
    assert Listings(tree).version_at(path).text == label


@pytest.mark.parametrize("path", ["/shop/a/own", "/shop/missing"])
def test_what_no_push_has_written_has_no_version(tree, path):
    assert Listings(tree).version_at(path) is None


def test_a_trials_rewrite_does_not_make_its_listing_the_last_push(tree):
    tree["/shop/b"] = trial_listing.rewritten("/shop/b", *tree["/shop/b"]), stat(30, version=2)
    assert Listings(tree).version_at("/shop").text == "two"


def test_after_an_undo_the_times_tell_the_last_push(tree):
    tree["/shop/a"] = tree["/shop/a"][0], stat(40, version=3)
    assert Listings(tree).version_at("/shop").text == "one (edited)"


@pytest.mark.parametrize("path", ["/shop/b/new", "/shop/empty/new", "/shop/b/folder/new"])
def test_a_file_that_was_added_since_the_last_push_is_an_edit(tree, path):
    tree[path] = file(30)
    listings = Listings(tree)
    assert [listings.version_at(each).is_edited for each in ("/shop", "/shop/a", "/shop/b/y")] == [True, False, False]
    assert listings.version_at("/shop/empty").is_edited == ("empty" in path)


def test_locks_and_ephemerals_are_no_edits(tree):
    tree |= {"/shop/b/y/lock": file(30), "/shop/member": file(30, owner=1)}
    assert Listings(tree).version_at("/shop").text == "two"


@pytest.mark.parametrize(("children", "is_edited"), [(0, True), (1, False)])
def test_a_deleted_file_is_an_edit_but_an_unreadable_one_is_none(tree, children, is_edited):
    del tree["/shop/b/y"]
    tree["/shop/b"] = tree["/shop/b"][0], stat(10, children=children, pzxid=30)
    assert Listings(tree).version_at("/shop").is_edited == is_edited


@pytest.mark.parametrize(("pushed", "is_edited"), [("/shop/b", False), ("/shop", False), ("/shop/a", True)])
def test_a_deletion_is_no_edit_after_a_push_that_includes_its_folder(tree, pushed, is_edited):
    del tree["/shop/b/y"]
    tree["/shop/b"] = tree["/shop/b"][0], stat(10, children=0, pzxid=30)
    tree[pushed] = tree[pushed][0], tree[pushed][1]._replace(mzxid=40)
    assert Listings(tree).version_at("/shop").is_edited == is_edited


def test_under_a_listing_that_was_put_back_only_a_digest_shows_a_file_to_be_pushed():
    data, _ = folder({"x": listing.digest_mark(b"1"), "y": listing.NO_MARK}, 5)
    tree = {"/a": (data, stat(9, version=3, children=2)), "/a/x": file(9, b"1"), "/a/y": file(9)}
    assert [Listings(tree).version_at(path).is_edited for path in tree] == [True, False, True]


@pytest.mark.parametrize(("top_zxid", "names_hosts"), [(4, True), (5, True), (6, False)])
def test_the_last_push_names_hosts_if_any_listing_that_it_wrote_does(top_zxid, names_hosts):
    tree = {"/a": folder("b", top_zxid), "/a/b": folder("x", 5, group="/hosts"), "/a/b/x": file(5)}
    assert [Listings(tree).names_hosts(path) for path in tree] == [names_hosts, True, True]


def test_a_listing_that_was_put_back_counts_as_edited():
    data, _ = folder("xy", 5, "one")
    tree = {"/a": (data, stat(9, version=3, children=2)), "/a/x": file(9), "/a/y": file(5)}
    assert Listings(tree).version_at("/a").text == "one (edited)"


def test_an_edit_shows_in_the_versions_that_have_its_file(tree):
    tree["/shop/b/y"] = file(30)
    texts = [Listings(tree).version_at(path).text for path in ("/shop", "/shop/a", "/shop/b/y")]
    assert texts == ["two (edited)", "two", "one (edited)"]


@pytest.mark.parametrize(("data", "is_edited"), [(b"1", False), (b"2", True)])
def test_a_shared_file_is_judged_by_its_digest(data, is_edited):
    tree = {"/a": folder({"x": listing.digest_mark(b"1")}, 5), "/a/x": file(9, data)}
    assert Listings(tree).version_at("/a").is_edited == is_edited


def test_a_push_without_a_label_goes_by_its_time_unless_that_is_absurd():
    assert PushedVersion(None, 1_799_400_000_999).text == "2027-01-08T09:20:00Z"
    assert Listings({"/a": folder("x", 5, time_ms=10**30)}).version_at("/a").text == "unnamed"


@given(listings, st.integers(1, 4), small, small)
def test_the_first_fleet_is_stored_like_a_rewrite(first, czxid, later, version):
    before = stat(czxid + later, czxid=czxid, version=version)
    data = trial_listing.with_first_fleet("/a", first, before, "/hosts", 2)
    after = before._replace(mzxid=before.mzxid + 10, version=version + 1)
    assert Fleets({"/a": (data, after)}).at("/a") == Fleet("/a", "/hosts", 2)
    assert listing.parse("/a", data).pushed_zxid(after) == listing.parse("/a", first).pushed_zxid(before)
