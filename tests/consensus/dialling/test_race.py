"""Where a dial tries a server, whatever the name servers do."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.consensus.dialling.hosts import HOSTS_MAX, HostCache
from zkstore.consensus.dialling.race import Destination, Race, Target

OLD, NEW = Target("zk2", "10.0.0.2", 2888), Target("zk2", "10.0.0.9", 2888)


class Dials:
    """Dials of a server whose name has last resolved to `ips`. The test plays the name servers."""

    def __init__(self, *ips: str) -> None:
        self.hosts, self.destination = HostCache(), Destination([("zk2", 2888)])
        self.hosts.resolved("zk2", ips)

    def begin(self) -> Race:
        self.hosts.begin_lookup("zk2")
        return Race(self.destination, self.hosts, 0, 2)


def unanswered(race: Race) -> list[Target]:
    """Run a race to its end, and return what it has tried."""
    tried = []
    while not race.failure:
        tried.append(race.step(race.due_s))
    return list(filter(None, tried))


def test_a_prompt_answer_replaces_the_old_address() -> None:
    dials = Dials(OLD.ip)
    race = dials.begin()
    assert race.step(0) is None
    dials.hosts.resolved("zk2", [NEW.ip])
    assert unanswered(race) == [NEW]
    assert race.failure == "no answer within 2 s"


def test_slow_name_servers_delay_a_dial_by_50_ms_and_their_answer_joins_it() -> None:
    dials = Dials(OLD.ip)
    race = dials.begin()
    assert (race.step(0), race.due_s, race.step(0.05)) == (None, 0.05, OLD)
    dials.hosts.resolved("zk2", [NEW.ip])
    assert race.step(1) == NEW


def test_an_answer_that_comes_after_the_dial_serves_the_next_one() -> None:
    dials = Dials()
    race = dials.begin()
    assert unanswered(race) == []
    assert race.failure == "zk2: the name servers (DNS) have not answered yet"
    assert not dials.hosts.begin_lookup("zk2"), "one look-up at a time"
    dials.hosts.resolved("zk2", [NEW.ip])
    assert unanswered(dials.begin()) == [NEW]


def test_a_failure_names_both_the_look_up_and_the_last_good_address() -> None:
    dials = Dials(OLD.ip)
    race = dials.begin()
    dials.hosts.failed("zk2", "name not known")
    assert race.step(0) == OLD
    race.failed(OLD, "connection refused")
    race.step(0)
    assert race.failure == "zk2: name not known; connection refused at 10.0.0.2, its last known address"


@pytest.mark.parametrize(
    ("caller", "guesses"), [(NEW.ip, [NEW._replace(is_guess=True)]), ("127.0.0.6", []), (OLD.ip, [])]
)
def test_the_callers_address_is_tried_only_while_its_name_does_not_resolve(caller: str, guesses: list[Target]) -> None:
    dials = Dials(OLD.ip)
    dials.destination.called_from(caller)
    assert unanswered(dials.begin()) == [OLD, *guesses]
    race = dials.begin()
    dials.hosts.resolved("zk2", [OLD.ip])
    assert unanswered(race) == [OLD]


def test_the_address_that_has_worked_comes_first_until_it_fails() -> None:
    dials = Dials(OLD.ip, NEW.ip)
    dials.destination.prefer(NEW)
    assert dials.begin().step(0.05) == NEW
    dials.destination.demote(NEW)
    assert dials.begin().step(0.05) == OLD


@given(st.integers(1, 30))
def test_every_address_gets_its_turn_however_many_are_dead(count: int) -> None:
    dials = Dials(*(f"10.0.1.{number}" for number in range(count)))
    assert len({target for _ in range(count // 8 + 1) for target in unanswered(dials.begin())}) == count


def test_the_names_in_use_outlive_a_flood_of_others() -> None:
    hosts = HostCache()
    hosts.resolved("zk2", [OLD.ip])
    for number in range(HOSTS_MAX + 10):
        hosts.begin_lookup("zk2" if number == 100 else f"guest{number}")
    assert (len(hosts.entries), hosts["zk2"].ips) == (HOSTS_MAX, (OLD.ip,))


def test_attempts_start_a_quarter_of_a_second_apart() -> None:
    race = Dials(OLD.ip, NEW.ip).begin()
    assert [race.step(now_s) for now_s in (0.25, 0.49, 0.5)] == [OLD, None, NEW]


def test_a_dial_whose_known_address_refuses_does_not_wait_for_the_name_servers() -> None:
    race = Dials(OLD.ip).begin()
    race.failed(race.step(0.05), "connection refused")
    assert race.step(0.06) is None and "connection refused" in race.failure


def test_a_dial_without_an_address_waits_for_the_name_servers_until_they_fail() -> None:
    dials = Dials()
    race = dials.begin()
    assert (race.step(1), race.failure) == (None, "")
    dials.hosts.failed("zk2", "name not known")
    assert (race.step(1), race.failure) == (None, "zk2: name not known")


def test_an_ip_address_is_not_looked_up() -> None:
    assert not HostCache().begin_lookup(OLD.ip)
