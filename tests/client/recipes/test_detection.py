"""Locks and services are recognised by the znodes that each client makes."""

from collections.abc import Sequence

import pytest

from zkstore.client.recipes.detection import detect, may_be_participant
from zkstore.model.stat import Stat

LEASE = "0123456789abcdef" * 2


class Znodes:
    """Ephemerals with their data, in the order of their creation. Each distinct data has a session of its own."""

    def __init__(self, data: dict[str, bytes], *, are_ephemeral: bool = True) -> None:
        owners = list(data.values())
        self.znodes = {
            path: (value, Stat(czxid, 0, 0, 0, 0, 0, 0, are_ephemeral * (1 + owners.index(value)), 0, 0, 0))
            for czxid, (path, value) in enumerate(data.items())
        }

    def names(self, path: str) -> list[str] | None:
        below = (each.removeprefix(f"{path}/") for each in self.znodes if each.startswith(f"{path}/"))
        return sorted({each.partition("/")[0] for each in below}) or None

    def read(self, paths: Sequence[str]) -> dict[str, tuple[bytes | None, Stat] | None]:
        return {path: self.znodes[path] for path in paths if path in self.znodes}


def seen(path: str, znodes: Znodes) -> tuple[str, str, str]:
    use = detect(path, znodes)
    assert use is not None
    assert all(may_be_participant(each.path, znodes.znodes[each.path][0]) for each in use.participants)
    return use.recipe, use.style, ", ".join(f"{each.name} {each.state}" for each in use.participants)


@pytest.mark.parametrize(
    ("prefixes", "recipe", "style", "states"),
    [
        ("b__lock__ a__lock__", "lock or election", "zkstore or kazoo", "0 holds, 1 waits"),
        ("b__rlock__ a__rlock__ c__lock__", "read-write lock", "zkstore or kazoo", "0 holds, 1 holds, 2 waits"),
        ("a__lease2__ b__lease2__ c__lease2__", "semaphore", "zkstore", "0 holds, 1 holds, 2 waits"),
        ("_c_b-lock- _c_a-lock-", "lock or election", "Curator", "0 holds, 1 waits"),
        ("_c_b-__WRIT__ _c_a-__READ__", "read-write lock", "Curator", "0 holds, 1 waits"),
        ("_c_b-latch- _c_a-latch-", "election", "Curator", "0 leads, 1 waits"),
        ("x-72057594037927936- x--5-", "lock", "ZooKeeper", "0 holds, 1 waits"),
        ("read- guid-read- write- read-", "read-write lock", "ZooKeeper", "0 holds, 1 holds, 2 waits, 3 waits"),
        ("n_ n_", "election", "ZooKeeper", "0 leads, 1 waits"),
    ],
)
def test_a_wait_queue_is_recognised_by_its_names(prefixes: str, recipe: str, style: str, states: str) -> None:
    znodes = Znodes({f"/a/{prefix}{at:010d}": b"%d" % at for at, prefix in enumerate(prefixes.split())})
    assert seen("/a", znodes) == (recipe, style, states)


def test_the_oldest_holds_after_the_counter_has_overflowed() -> None:
    znodes = Znodes({"/a/x__lock__2147483647": b"old", "/a/x__lock__-2147483648": b"new"})
    assert seen("/a", znodes)[2] == "old holds, new waits"


@pytest.mark.parametrize("path", ["/s", "/s-__lock__"])
def test_at_kazoos_semaphore_the_holder_of_the_inner_lock_waits(path: str) -> None:
    znodes = Znodes({"/s": b"1", f"/s/{LEASE}": b"a", "/s-__lock__/x__lock__0000000001": b"b'b'"})
    assert seen(path, znodes) == ("semaphore", "kazoo", "a holds, b waits")


@pytest.mark.parametrize("path", ["/s", "/s/locks", "/s/leases"])
def test_at_curators_semaphore_the_first_waiter_has_a_lease_already(path: str) -> None:
    paths = ["leases/_c_a-lease-", "locks/_c_b-lock-", "leases/_c_b-lease-", "locks/_c_c-lock-"]
    znodes = Znodes({f"/s/{each}{at:010d}": each.split("_")[2][0].encode() for at, each in enumerate(paths)})
    assert seen(path, znodes) == ("semaphore", "Curator", "a holds, b waits, c waits")


def test_a_service_is_found_beside_data_that_is_no_instance() -> None:
    member = b'{"serviceEndpoint": {"host": "::1", "port": 80}, "status": "ALIVE"}'
    others = {f"/a/{letter}{number}": b"{" for letter in "az" for number in range(9)}
    assert seen("/a", Znodes({**others, "/a/member_0000000001": member})) == ("service", "serverset", "[::1]:80 alive")


def test_settings_and_queues_are_not_mistaken_for_recipes() -> None:
    znodes = {"/a/db": b'{"host": "db", "port": 5432}', "/a/write-0000000001": b"", f"/a/{LEASE}": b""}
    assert detect("/a", Znodes(znodes, are_ephemeral=False)) is None
