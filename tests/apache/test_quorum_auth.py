"""The login at the quorum port of Apache's leader."""

import pytest

from zkstore.apache import quorum_auth
from zkstore.errors import PeerMessageError


@pytest.mark.parametrize("token_length", [0, -1])
def test_a_leader_that_reports_success_without_a_challenge_is_refused(token_length: int) -> None:
    login = quorum_auth.QuorumAuth("zk", "secret", "nonce")
    with pytest.raises(PeerMessageError):
        login.feed(quorum_auth._HEAD.pack(quorum_auth._MAGIC, quorum_auth._SUCCESS, token_length))
    assert not login.is_done
