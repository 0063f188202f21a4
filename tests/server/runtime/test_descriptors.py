"""The limit on open files, and the clients' share of it."""

import resource

import pytest

from zkstore.server.runtime import descriptors


@pytest.mark.parametrize(
    ("soft", "bound"), [(1024, 864), (100, 50), (resource.RLIM_INFINITY, (1 << 20) - 448), (1 << 30, (1 << 20) - 448)]
)
def test_clients_leave_some_for_the_disk_and_for_http(monkeypatch: pytest.MonkeyPatch, soft: int, bound: int) -> None:
    monkeypatch.setattr(resource, "getrlimit", lambda _: (soft, soft))
    assert descriptors.connections_bound() == bound


def test_the_limit_is_raised_to_what_is_allowed(monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[tuple[int, int]] = []
    monkeypatch.setattr(resource, "getrlimit", lambda _: (1024, 5000))
    monkeypatch.setattr(resource, "setrlimit", lambda _, limits: asked.append(limits))
    descriptors.raise_limit()
    assert asked == [(5000, 5000)]


def test_a_system_that_refuses_is_taken_as_it_is(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(_: int, limits: tuple[int, int]) -> None:
        raise ValueError("current limit exceeds maximum limit")

    monkeypatch.setattr(resource, "getrlimit", lambda _: (1024, 5000))
    monkeypatch.setattr(resource, "setrlimit", refuse)
    descriptors.raise_limit()
