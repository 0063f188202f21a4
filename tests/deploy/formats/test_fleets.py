"""The group and the number of hosts that listings remember for a path."""

import pytest

from tests.deploy.formats.deploy_trees import folder, stat
from zkstore.deploy.formats import fleets, listing
from zkstore.deploy.formats.fleets import Fleet, Fleets

TREE = {
    "/shop": folder("abcd", 5, group="/hosts", wait=3),
    "/shop/a": folder("x", 5, group="/hosts"),
    "/shop/b": folder("x", 5, group="/hosts", wait=0),
    "/shop/c": folder("x", 5, group="/others"),
    "/shop/c/x": folder("y", 5, group="/others"),
    "/shop/d": folder("x", 5, group="no path", wait=9),
}


@pytest.mark.parametrize(
    ("path", "fleet"),
    [
        ("/", None),
        ("/shop/a/x", Fleet("/shop", "/hosts", 3)),
        ("/shop/new/x", Fleet("/shop", "/hosts", 3)),
        ("/shop/b/x", Fleet("/shop/b", "/hosts", 0)),
        ("/shop/c/x/y", Fleet("/shop/c", "/others", 1)),
        ("/shop/d", Fleet("/shop", "/hosts", 3)),
    ],
)
def test_the_nearest_named_path_counts_and_a_group_without_a_number_needs_one_host(path, fleet):
    assert Fleets(TREE).at(path) == fleet


@pytest.mark.parametrize(
    ("path", "group", "count"),
    [("/shop", "/hosts", 3), ("/shop", "/others", 1), ("/shop/a", "/hosts", 1), ("/shop/b", "/hosts", 1)],
)
def test_a_table_expects_the_number_of_its_own_path_and_group_and_at_least_one(path, group, count):
    assert fleets.expected_count(Fleets(TREE).at(path), path, group) == count


@pytest.mark.parametrize(
    "old", [None, b"", listing.encode(()), listing.encode("a"), folder("a", 1)[0], folder("a", 1, group="/old")[0]]
)
def test_an_older_value_gets_the_present_fleet(old):
    data = fleets.with_fleet_of(TREE["/shop"][0], old)
    assert Fleets({"/shop": (data, stat(9))}).at("/shop") == Fleet("/shop", "/hosts", 3)
    assert listing.decode("/shop", data) == (listing.decode("/shop", old) or set())


def test_a_value_that_is_no_listing_stays():
    assert fleets.with_fleet_of(TREE["/shop"][0], b"a file") == b"a file"
