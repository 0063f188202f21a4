"""The environment that server processes inherit."""

import pytest

from zkstore import native
from zkstore.server.config.image_variables import Kind, names
from zkstore.testing import environment
from zkstore.testing.servers.server import Server


def test_a_server_inherits_no_settings_and_may_keep_what_it_compiles(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("ZKSTORE_CLIENT_PORT", "ZOO_MY_ID", "NOTIFY_SOCKET", "PYTHONDONTWRITEBYTECODE"):
        monkeypatch.setenv(name, "1")
    monkeypatch.setenv("HOME", "/home/somebody")
    found = environment.for_servers()
    assert found["HOME"] == "/home/somebody"
    assert not {"ZKSTORE_CLIENT_PORT", "ZOO_MY_ID", "NOTIFY_SOCKET", "PYTHONDONTWRITEBYTECODE"} & set(found)


@pytest.mark.parametrize("name", names(Kind.KAFKA_OPTIONS))
def test_a_server_inherits_no_login_that_kafka_demands(monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    monkeypatch.setenv(name, "-Dzookeeper.sessionRequireClientSASLAuth=true")
    assert name not in environment.for_servers()


@pytest.mark.parametrize(
    ("given", "allows"), [("false", False), ("No", False), ("f", False), ("true", True), ("", True)]
)
def test_one_variable_switches_the_extension_of_this_process_and_its_servers(
    monkeypatch: pytest.MonkeyPatch, given: str, allows: bool
) -> None:
    monkeypatch.setenv("ZKSTORE_COMPILED", given)
    assert native.is_allowed() is allows
    assert environment.for_servers()["ZKSTORE_COMPILED"] == given


@pytest.mark.parametrize("differs", [True, False])
def test_a_server_in_this_process_warns_if_its_setting_cannot_switch_the_extension(
    caplog: pytest.LogCaptureFixture, differs: bool
) -> None:
    with Server(compiled=native.is_switched_off() == differs) as server:
        server.wait_until_serving()
    assert ("has no effect on a server inside this process" in caplog.text) is differs
