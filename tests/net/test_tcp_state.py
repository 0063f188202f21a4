"""TCP options that are set for a while leave nothing behind."""

import socket

import pytest

from zkstore.net import tcp_state

_TCP_USER_TIMEOUT, _TCP_RTO_MAX_MS = 18, 44  # linux/tcp.h


def test_without_a_timeout_a_socket_retransmits_as_by_default() -> None:
    def options() -> list[int]:
        return [sock.getsockopt(socket.IPPROTO_TCP, each) for each in (_TCP_USER_TIMEOUT, _TCP_RTO_MAX_MS)]

    with socket.socket() as sock:
        tcp_state.fail_unless_acknowledged(sock, 20_000)
        try:
            assert options() == [20_000, 1_000]
        except OSError:
            pytest.skip("needs Linux 6.15")
        tcp_state.fail_unless_acknowledged(sock, 0)
        assert options() == [0, 120_000]
