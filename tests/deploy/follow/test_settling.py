"""When a state that lacks pushed names is due."""

from zkstore.deploy.follow.settling import Settling


def test_a_state_waits_until_the_same_names_have_been_missing_for_three_seconds() -> None:
    settling = Settling()
    steps = [("", 10), ("a", 10), ("a", 12), ("ab", 12), ("ab", 15), ("ab", 99), ("", 99), ("ab", 99)]
    assert [settling.left_s(frozenset(names), now_s) for names, now_s in steps] == [0, 3, 1, 3, 0, 0, 0, 3]
