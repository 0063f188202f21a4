"""Servers tell each other which address they use for the other, for servers whose own line has none."""

import pytest
from trio.testing import MockClock

from tests.net.peers.ensemble import Server, ensemble_of
from zkstore.consensus.membership import parse
from zkstore.net.peers.authentication import EnsembleSecret

pytestmark = pytest.mark.trio

SECRET = EnsembleSecret(("a secret that is long enough",))
OTHER = EnsembleSecret(("a secret of somebody else's",))


def server(server_id: int, secret: EnsembleSecret | None, *lines: str) -> tuple[Server, list[str]]:
    """Return a server that finds the others by these lines, and the list of what they report about its address."""
    heard: list[str] = []
    made = Server(server_id, settings={"secret": secret})
    made.port.admission.lines = {n: line.addresses for n, line in parse("\n".join(lines)).by_id.items()}
    made.port.admission.learn_line = heard.append
    return made, heard


@pytest.mark.parametrize("secret", [None, SECRET, EnsembleSecret(SECRET.texts, is_optional=True)])
async def test_each_is_told_how_the_other_finds_it(secret: EnsembleSecret | None, mock_clock: MockClock) -> None:
    first, of_first = server(1, secret, "server.2=zk2:2888:3888|[fd00::2]:2889:3889")
    second, of_second = server(2, secret, "server.1=0.0.0.0:12888:13888")
    async with ensemble_of(first, second) as ensemble:
        await ensemble.settle()
        assert set(of_first) == {"127.0.0.1:12888:13888"}, "where it has called from"
        assert set(of_second) == {"[fd00:0:0:0:0:0:0:2]:2889:3889|zk2:2888:3888"}


async def test_a_peer_is_told_nothing_before_it_has_authenticated(mock_clock: MockClock) -> None:
    first, of_first = server(1, SECRET, "server.2=zk2:2888:3888")
    second, of_second = server(2, OTHER, "server.1=zk1:2888:3888")
    async with ensemble_of(first, second) as ensemble:
        await ensemble.settle()
        assert of_first == of_second == []
