"""The dedicated metrics port for Prometheus."""

import logging
from pathlib import Path

import pytest
import trio

from tests.authority import Authority
from zkstore.admin.metrics import port as port_
from zkstore.net.listeners import listen
from zkstore.server.config.config import Config
from zkstore.testing.ports import free_ports

pytestmark = pytest.mark.trio


async def test_a_clash_with_the_admin_port_is_reported_with_its_setting(caplog: pytest.LogCaptureFixture) -> None:
    [admin] = listen("127.0.0.1", 0, None)
    number = admin.address[1]
    with admin.socket:
        told = Config(admin_port=number, metrics_host="127.0.0.1", metrics_port=number)
        async with port_.opened(told, ()):
            pass
    [line] = [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]
    assert f"in use: admin.serverPort is {number}, too); choose another metricsProvider.httpPort" in line


async def test_while_the_data_is_recovered_it_says_so() -> None:
    [number] = free_ports(1)
    async with port_.opened(Config(metrics_host="127.0.0.1", metrics_port=number), ()):
        stream = await trio.open_tcp_stream("127.0.0.1", number)
        async with stream:
            await stream.send_all(b"GET /metrics HTTP/1.0\r\n\r\n")
            response = b"".join([piece async for piece in stream])
    assert response.startswith(b"HTTP/1.1 503 ")
    assert response.endswith(b"the server is still recovering its data; try again when that is done\n")


@pytest.mark.parametrize("is_tls", [True, False])
async def test_without_a_trust_store_anyone_is_served_and_one_port_may_accept_http_and_https(
    tmp_path: Path, is_tls: bool
) -> None:
    [number], authority = free_ports(1), Authority(tmp_path)
    told = Config(
        metrics_host="127.0.0.1",
        metrics_port=number,
        metrics_secure_port=number,
        metrics_certificate_file=authority.server_file,
    )
    async with port_.opened(told, ()), await trio.open_tcp_stream("127.0.0.1", number) as plain:
        stream = trio.SSLStream(plain, authority.client_context(), server_hostname="127.0.0.1") if is_tls else plain
        await stream.send_all(b"GET /metrics HTTP/1.0\r\n\r\n")
        assert (await stream.receive_some()).startswith(b"HTTP/1.1 503 ")
