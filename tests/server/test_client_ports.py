"""Opening and moving the client ports, and the error messages about them."""

import errno
import logging
import socket
from dataclasses import replace
from typing import Any

import pytest

from zkstore.consensus.membership import ServerLine, parse_member
from zkstore.errors import ConfigError
from zkstore.net.listeners import Encryption, MissingAddressError
from zkstore.server import client_ports as ports_
from zkstore.server.client_ports import Ports, move_ports, open_ports, with_committed_addresses
from zkstore.server.config.config import Config
from zkstore.server.config.loading import load
from zkstore.server.runtime import network_interfaces


def close(ports: Ports) -> None:
    for listener in ports.listeners:
        listener.socket.close()


def here(**ports: Any) -> Config:
    return replace(Config(client_host="127.0.0.1", secure_client_host="127.0.0.1", client_port=0), **ports)


@pytest.mark.parametrize(
    ("config", "encryptions", "text"),
    [
        (here(), [Encryption.NONE], "at 127.0.0.1:{plain}"),
        (here(port_unification=True), [Encryption.EITHER], "at 127.0.0.1:{plain}"),
        (
            here(secure_client_port=0),
            [Encryption.NONE, Encryption.TLS],
            "at 127.0.0.1:{plain}, with TLS at 127.0.0.1:{secure}",
        ),
        (here(client_port=None, secure_client_port=0), [Encryption.TLS], "with TLS at 127.0.0.1:{secure}"),
    ],
)
def test_each_port_has_its_encryption(config: Config, encryptions: list[Encryption], text: str) -> None:
    ports = open_ports(config)
    try:
        assert [listener.encryption for listener in ports.listeners] == encryptions
        plain, secure = ports.plain and ports.plain[1], ports.secure and ports.secure[1]
        assert str(ports) == text.format(plain=plain, secure=secure)
    finally:
        close(ports)


@pytest.mark.skipif(not network_interfaces.is_this_machine("::1"), reason="this machine has no IPv6")
@pytest.mark.parametrize(
    ("flags", "hosts"), [({}, ["127.0.0.1", "::1"]), ({"client_host": "localhost"}, ["127.0.0.1"])]
)
def test_only_the_default_localhost_includes_ipv6(flags: dict[str, str], hosts: list[str]) -> None:
    config, _ = load(None, flags | {"client_port": "0"}, {})
    ports = open_ports(config)
    try:
        assert [listener.address[0] for listener in ports.listeners] == hosts
    finally:
        close(ports)


@pytest.mark.parametrize(
    ("number", "advice"),
    [
        (errno.EACCES, "Ports below 1024 need root or CAP_NET_BIND_SERVICE. Choose another clientPort"),
        (errno.EADDRNOTAVAIL, r"Give an address of this machine as clientPortAddress \(--client-host\)"),
    ],
)
def test_a_port_that_cannot_be_had_is_explained(monkeypatch: pytest.MonkeyPatch, number: int, advice: str) -> None:
    def refuse(*arguments: object) -> None:
        raise OSError(number, "no")

    monkeypatch.setattr(ports_, "listen_instead", refuse)
    with pytest.raises(ConfigError, match=rf"cannot listen on 127\.0\.0\.1:0: no\. {advice}"):
        open_ports(here())


def test_a_port_that_is_taken_is_named_and_the_other_one_given_back() -> None:
    taken = open_ports(here())
    assert taken.plain is not None
    try:
        with pytest.raises(ConfigError, match=r"Choose another secureClientPort \(--secure-client-port") as caught:
            open_ports(here(secure_client_port=taken.plain[1]))
        assert f"cannot listen on 127.0.0.1:{taken.plain[1]}" in str(caught.value)
        assert not isinstance(caught.value, MissingAddressError)
    finally:
        close(taken)


@pytest.mark.parametrize("host", ["192.0.2.7", "no..name"])
def test_a_missing_address_is_told_from_a_wrong_setting(host: str) -> None:
    with pytest.raises(MissingAddressError, match="cannot listen on"):
        open_ports(here(client_host=host))


def test_a_port_that_another_setting_names_is_reported_with_that_setting() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(
            ConfigError, match=rf"in use\. admin\.serverPort is {port}, too\. Choose another clientPort"
        ):
            open_ports(here(client_port=port, admin_port=port))
        with pytest.raises(ConfigError, match=r"Is another server running there\?"):
            open_ports(here(client_port=port, admin_port=port, admin_enabled=False))


def test_an_open_tls_port_beside_a_local_plain_port_is_not_called_local() -> None:
    said = ports_.who_can_connect(Config(), ("127.0.0.1", 2181), ("0.0.0.0", 2281))
    assert said == "any machine that reaches the TLS port can connect"


# --- a line that has changed ----------------------------------------------------------------------


def line(clients: str) -> ServerLine:
    return parse_member(1, f"h1:2888:3888{clients}", "a test")


def where(config: Config) -> tuple[object, ...]:
    return config.client_host, config.client_port, config.secure_client_host, config.secure_client_port


@pytest.mark.parametrize(
    ("told", "agreed", "expected"),
    [
        pytest.param("", ";h9:2182", ("h9", 2182, "127.0.0.1", None), id="named"),
        pytest.param(";2181", ";2182", ("127.0.0.1", 2182, "127.0.0.1", None), id="moved"),
        pytest.param("", ";2182", ("127.0.0.1", 2182, "127.0.0.1", None), id="a port alone"),
        pytest.param(";h1:2181", ";2181", ("0.0.0.0", 2181, "127.0.0.1", None), id="opened to all"),
        pytest.param(";2181", ";2181", ("127.0.0.1", 7, "127.0.0.1", None), id="as it was told"),
        pytest.param(";2181", "", ("127.0.0.1", 7, "127.0.0.1", None), id="not named any more"),
    ],
)
def test_a_committed_address_applies_where_it_differs_from_the_configured_one(
    told: str, agreed: str, expected: tuple[object, ...]
) -> None:
    assert where(with_committed_addresses(here(client_port=7), line(told), line(agreed))) == expected


def test_a_non_member_listens_at_its_configured_address() -> None:
    assert with_committed_addresses(here(), line(";2181"), None) == here()


def test_a_committed_tls_port_applies_only_where_tls_is_on(caplog: pytest.LogCaptureFixture) -> None:
    agreed = line(";2181;h1:2281")
    speaks = here(client_port=7, secure_client_port=8)
    assert where(with_committed_addresses(speaks, line(";2181"), agreed)) == ("127.0.0.1", 7, "h1", 2281)
    assert caplog.messages == []
    assert where(with_committed_addresses(here(client_port=7), line(";2181"), agreed)) == (
        "127.0.0.1",
        7,
        "127.0.0.1",
        None,
    )
    assert "names h1:2281 for clients with TLS, but TLS is off here" in caplog.text


def bound(ports: Ports) -> Config:
    return here(client_port=ports.plain and ports.plain[1], secure_client_port=ports.secure and ports.secure[1])


def test_only_the_port_that_moves_gets_another_listener(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    old = open_ports(here(secure_client_port=0))
    before = bound(old)
    new, config = move_ports(old, before, replace(before, client_host="127.0.0.2"))
    assert new.secure_listeners is old.secure_listeners
    assert new.plain is not None and old.plain is not None
    assert new.plain == ("127.0.0.2", old.plain[1])
    assert where(config)[0] == "127.0.0.2"
    assert caplog.messages == [f"clients are served {new} now, after a reconfiguration; existing connections stay open"]
    close(old)
    close(new)


def test_ports_that_stay_are_not_touched(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    ports = open_ports(here())
    assert move_ports(ports, bound(ports), bound(ports)) == (ports, bound(ports))
    assert caplog.messages == []
    close(ports)


def test_a_port_that_cannot_be_bound_leaves_the_old_one_and_says_so_in_one_line(
    caplog: pytest.LogCaptureFixture,
) -> None:
    ports = open_ports(here(secure_client_port=0))
    before = bound(ports)
    with socket.create_server(("127.0.0.1", 0)) as other:
        taken = other.getsockname()[1]
        for moved in ({"client_port": taken}, {"secure_client_port": taken}):
            caplog.clear()
            assert move_ports(ports, before, replace(before, **moved)) == (ports, before)
            [message] = caplog.messages
            assert f"clients are still served {ports}" in message and f"cannot listen on 127.0.0.1:{taken}" in message
    close(ports)
