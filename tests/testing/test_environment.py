"""The environment that server processes inherit."""

from __future__ import annotations

import pytest

from zkstore import native
from zkstore.testing import environment


def test_a_server_inherits_no_settings_and_may_keep_what_it_compiles(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("ZKSTORE_CLIENT_PORT", "ZOO_MY_ID", "NOTIFY_SOCKET", "PYTHONDONTWRITEBYTECODE"):
        monkeypatch.setenv(name, "1")
    monkeypatch.setenv("HOME", "/home/somebody")
    found = environment.for_servers()
    assert found["HOME"] == "/home/somebody"
    assert not {"ZKSTORE_CLIENT_PORT", "ZOO_MY_ID", "NOTIFY_SOCKET", "PYTHONDONTWRITEBYTECODE"} & set(found)


@pytest.mark.parametrize("is_on", [True, False])
def test_one_variable_switches_the_extension_of_all_servers(monkeypatch: pytest.MonkeyPatch, is_on: bool) -> None:
    monkeypatch.setenv("ZKSTORE_COMPILED", str(is_on).lower())
    assert environment.for_servers()["ZKSTORE_COMPILED"] == str(is_on).lower()


@pytest.mark.parametrize(("given", "allows"), [("false", False), ("No", False), ("true", True), ("", True)])
def test_it_also_switches_this_process(monkeypatch: pytest.MonkeyPatch, given: str, allows: bool) -> None:
    monkeypatch.setenv("ZKSTORE_COMPILED", given)
    assert native.is_allowed() is allows
