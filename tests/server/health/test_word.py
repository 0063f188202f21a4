"""What the four-letter word `hlth` tells each caller."""

import json
from pathlib import Path

import pytest
import trio

from zkstore.server.assembly import open_service
from zkstore.server.config.config import Config


@pytest.mark.trio
async def test_only_the_owner_gets_figures(tmp_path: Path) -> None:
    async with open_service(Config(data_dir=tmp_path, client_port=0)) as service, trio.open_nursery() as nursery:
        await nursery.start(service.run)
        for token in (service.token, "wrong"):
            async with await trio.open_tcp_stream("127.0.0.1", service.address[1]) as stream:
                await stream.send_all(f"hlth {token}\n".encode())
                (report,) = json.loads(b"".join([piece async for piece in stream]))["servers"]
            assert ("figures" in report) == (token == service.token)
        nursery.cancel_scope.cancel()
