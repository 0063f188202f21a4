"""The benchmark of requests at ten times their size, and what can be counted of that without a clock."""

import sys

import pytest

from tools.bench import growth, request_path
from zkstore.model import paths


@pytest.mark.parametrize("name", growth.CASES)
def test_the_server_accepts_every_case(name: str) -> None:
    assert request_path.case_s(growth.CASES[name], 1) > 0


@pytest.mark.parametrize(("power", "code", "named"), [(1, 0, "nothing"), (2, 1, "depth: sets; ")])
def test_a_square_cost_is_named_and_fails(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], power: int, code: int, named: str
) -> None:
    monkeypatch.setattr(request_path, "case_s", lambda _, size: size**power)
    assert request_path.main(["--growth"]) == code
    assert capsys.readouterr().out.splitlines()[-1].startswith(f"grows more than 25 times: {named}")


@pytest.mark.python_alone
@pytest.mark.parametrize("name", ["depth: sets", "depth: creates and deletes"])
def test_a_write_takes_no_step_for_each_of_its_ancestors(monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    counts = []
    for depth in (200, 400):
        monkeypatch.setattr(growth, "_DEPTH", depth)
        *setup, measured = growth.CASES[name](1)
        server, calls = request_path.Server(enforce_quota=True), []
        server.serve({0: request_path.connect_request() + b"".join([*growth.surroundings(), *setup])})
        sys.setprofile(lambda *_, calls=calls: calls.append(None))
        try:
            server.serve({0: measured})
        finally:
            sys.setprofile(None)
        counts.append(len(calls))
    assert counts[1] < 1.2 * counts[0]


@pytest.mark.python_alone
def test_a_mirror_checks_a_deep_write_without_copying_its_ancestors(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    copies = []
    for depth in (100, 200):
        monkeypatch.setattr(growth, "_DEPTH", depth)
        *setup, measured = growth.CASES["depth: a set, hidden from the mirror"](1)
        server, calls = request_path.Server(), []
        server.serve({0: request_path.connect_request() + b"".join([*growth.surroundings(), *setup])})
        sys.setprofile(lambda frame, event, _, calls=calls: event == "call" and calls.append(frame.f_code))
        try:
            server.serve({0: measured})
        finally:
            sys.setprofile(None)
        copies.append(calls.count(paths.parent_of.__code__))
    assert 0 < copies[0] == copies[1]
