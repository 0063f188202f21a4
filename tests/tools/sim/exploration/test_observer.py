"""The model checker's observer names each violated invariant, and records valid steps."""

from collections.abc import Callable

import pytest

from tools.sim.exploration.observer import DiskView, InvariantViolation, ModelObserver, ObserverState

A1, A2, B1 = (1 << 32 | 1, 11), (1 << 32 | 2, 12), (2 << 32 | 1, 21)
ZERO = (0, 0)


def observer(*committed: tuple[int, int]) -> ModelObserver:
    known = ObserverState(
        committed=(ZERO, *committed),
        proposed=frozenset({ZERO, A1, A2, B1}),
        leaders=frozenset({(1, 3), (2, 2)}),
        adopted=frozenset({(1, 3), (1, 2), (3, 1)}),
    )
    return ModelObserver(frozenset({1, 2, 3}), known)


DISK = DiskView(2, 1, (ZERO, A1))


@pytest.mark.parametrize(
    ("invariant", "step"),
    [
        ("I1", lambda seen: seen.led(2, 1, (ZERO,))),
        ("I1", lambda seen: seen.led(1, 3, (ZERO, A1))),
        ("I2", lambda seen: seen.wrote(1, DISK, DISK._replace(promised_epoch=1))),
        ("I2", lambda seen: seen.wrote(1, DISK, DISK._replace(adopted_epoch=3))),
        ("I2", lambda seen: seen.wrote(1, DISK, DiskView(1, 1, (ZERO, B1)))),
        ("I2", lambda seen: seen.promise_acknowledged(1, 3, DISK)),
        ("I3", lambda seen: seen.proposed(3, 1, (A1[0], 99), (ZERO, A1))),
        (
            "I4",
            lambda seen: seen.check_durability(
                {1: DISK, 2: DISK._replace(points=(ZERO,)), 3: DISK._replace(points=())}, 2
            ),
        ),
        ("I5", lambda seen: seen.applied(1, (ZERO, (A1[0], 99)))),
        ("I6", lambda seen: seen.applied(1, (ZERO, A1, (A2[0], 99)))),
        ("I6", lambda seen: seen.proposed(1, 1, A2, (ZERO, A1))),
        ("I8", lambda seen: seen.applied(1, (ZERO, A1, (2 << 32 | 2, 22)))),
        ("I9", lambda seen: seen.applied(1, (ZERO, A1, B1, A2))),
        ("I10", lambda seen: seen.proposed(2, 2, B1, (ZERO,))),
        ("I11", lambda seen: seen.acknowledged(1, A2[0], DISK)),
        ("I12", lambda seen: seen.joined_ahead(1, 2, (1,))),
        ("I18", lambda seen: seen.applied_ahead(1, 2, (1,))),
        ("I12", lambda seen: seen.adoption_acknowledged(1, 1, A2, DISK)),
        ("I12", lambda seen: seen.adoption_acknowledged(1, 2, A1, DISK)),
        ("I13", lambda seen: seen.followed(1, 2, 3)),
        ("I14", lambda seen: seen.dropped(1, (A1,))),
        ("I16", lambda seen: seen.stopped(1, "I16", "the log is short")),
    ],
)
def test_the_observer_names_the_invariant(invariant: str, step: Callable[[ModelObserver], None]) -> None:
    seen = observer(A1)
    seen.knowledge = seen.knowledge._replace(proposed=seen.knowledge.proposed | {(2 << 32 | 2, 22)})
    with pytest.raises(InvariantViolation, match=f"^{invariant}: "):
        step(seen)


def test_a_leader_that_lacks_a_committed_segment_is_reported() -> None:
    seen = observer(A1)
    seen.knowledge = seen.knowledge._replace(adopted=frozenset({(4, 1), (4, 2)}))
    with pytest.raises(
        InvariantViolation, match=r"^I4: server 1 leads epoch 4 with \[0x0/00000000\]; committed: .*0x100000001"
    ):
        seen.led(1, 4, (ZERO,))


def test_valid_steps_are_recorded() -> None:
    seen = observer(A1)
    seen.applied(1, (ZERO, A1, A2))
    seen.applied(2, (ZERO,))
    assert seen.knowledge.committed == (ZERO, A1, A2)
    seen.wrote(1, DISK, DISK._replace(adopted_epoch=2))
    assert (2, 1) in seen.knowledge.adopted


def test_a_leader_must_have_the_commits_of_earlier_epochs_but_not_of_later_ones() -> None:
    of_epoch_3 = (3 << 32 | 1, 31)
    known = ObserverState(committed=(ZERO, A1, of_epoch_3), adopted=frozenset({(2, 1), (2, 2)}))
    seen = ModelObserver(frozenset({1, 2, 3}), known)
    with pytest.raises(InvariantViolation, match="I4"):
        seen.led(server=1, epoch=2, log=(ZERO,))
    seen.led(server=1, epoch=2, log=(ZERO, A1))
    assert seen.knowledge.leaders == {(2, 1)}
