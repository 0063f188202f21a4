"""Free ports are distinct, unused, and outside the range that the system assigns to clients."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest

from zkstore.testing.ports import HeldPort, free_ports


def test_they_are_different_free_and_not_for_clients() -> None:
    ports = free_ports(50)
    assert len(set(ports)) == 50
    ephemeral = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    assert max(ports) < max(ephemeral, 32_768)
    with socket.create_server(("127.0.0.1", ports[0])):
        assert ports[0] not in free_ports(50)


def test_a_port_whose_server_does_not_listen_yet_is_not_given_out_again() -> None:
    promised = set(free_ports(100))
    program = "from zkstore.testing.ports import free_ports\nfor _ in range(30): print(*free_ports(100))"
    elsewhere = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert len(elsewhere) == 3000
    assert promised.isdisjoint(map(int, elsewhere))


def test_only_its_server_can_bind_a_held_port() -> None:
    port = HeldPort()

    for _ in range(2):  # also after the server was away
        with socket.create_server(("127.0.0.1", port.number)), socket.create_connection(("127.0.0.1", port.number)):
            pass
    with pytest.raises(OSError, match="in use"), socket.socket() as other:
        other.bind(("127.0.0.1", port.number))

    port.release()
    with socket.socket() as other:
        other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # for what is left of the connections
        other.bind(("127.0.0.1", port.number))
