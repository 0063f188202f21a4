"""An HTTP port whose address is missing at the start opens when the address appears."""

from contextlib import suppress
from pathlib import Path

import pytest
import trio

from tests.waiting import until
from zkstore.admin import late_ports, side_services
from zkstore.server.assembly import open_service
from zkstore.server.config.config import Config
from zkstore.testing.ports import free_ports

pytestmark = [pytest.mark.trio, pytest.mark.localhost]


async def gives_metrics(port: int) -> bool:
    with suppress(OSError):
        async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
            await stream.send_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n")
            return (await stream.receive_some()).startswith(b"HTTP/1.1 200")
    return False


async def test_both_ports_open_when_their_address_appears(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    addresses: set[str] = set()
    monkeypatch.setattr(late_ports, "is_here", addresses.__contains__)
    monkeypatch.setattr(late_ports, "_RETRY_S", 0.01)
    admin, metrics = free_ports(2)
    host = "127.0.0.1"
    config = Config(
        data_dir=tmp_path, client_host=host, client_port=0, admin_port=admin, metrics_host=host, metrics_port=metrics
    )
    async with side_services.opened(config) as attach, open_service(config) as service, trio.open_nursery() as nursery:
        attach(service)
        await nursery.start(service.run)
        assert (tmp_path / "owner-token").exists()
        assert not await gives_metrics(admin) and not await gives_metrics(metrics)

        addresses.add(host)
        await until(lambda: gives_metrics(admin))
        await until(lambda: gives_metrics(metrics))
        assert f":{admin}/" in (tmp_path / "owner-link").read_text()
        nursery.cancel_scope.cancel()
