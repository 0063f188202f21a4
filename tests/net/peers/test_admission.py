"""Which replies to a Hello are accepted, and how the others are reported."""

import pytest

from zkstore.errors import ProtocolError
from zkstore.net.peers.admission import PeerAdmission
from zkstore.net.peers.frames import GOSSIP, Hello, HelloReply
from zkstore.protocol.messages import VERSION


def _admission(*members: int) -> PeerAdmission:
    return PeerAdmission(1, lambda server_id: server_id in members)


def _reply(sender: int, refusal: str = "", ensemble_id: bytes = b"") -> HelloReply:
    return HelloReply(VERSION, sender, ensemble_id, refusal)


def test_the_reply_of_the_dialled_server_is_accepted() -> None:
    _admission(2).check(_reply(2), 2)


@pytest.mark.parametrize(
    ("answer", "complaint"),
    [
        (_reply(3), r"^server 3 answers there; correct the line server\.2, or its myid$"),
        (_reply(2, "go away\n"), r"^it refuses: 'go away\\n'$"),
        (_reply(2, ensemble_id=bytes(16)), r"^server 2 belongs to ensemble 0{32}, and server 1 to 65"),
    ],
)
def test_any_other_reply_is_reported(answer: HelloReply, complaint: str) -> None:
    admission = _admission(2, 3)
    admission.ensemble_id = b"e" * 16
    with pytest.raises(ProtocolError, match=complaint):
        admission.check(answer, 2)


def test_a_server_that_belongs_to_an_ensemble_is_recorded_even_if_it_refuses() -> None:
    admission = _admission(2, 3)
    admission.check(_reply(3, ensemble_id=b"e" * 16), 3)
    with pytest.raises(ProtocolError):
        admission.check(_reply(2, "server 1 is not a member", b"e" * 16), 2)
    assert admission.elders == {2, 3}
    admission.check(_reply(3), 3)
    admission.refusal_of(Hello(VERSION, GOSSIP, 9, 1, b"e" * 16, ()))
    assert admission.elders == {2}, "3 has begun anew, and 9 is not of these members"


def test_a_dialled_member_may_have_been_removed_when_it_replies() -> None:
    with pytest.raises(ProtocolError, match=r"^server 2 is not a member of this ensemble$"):
        _admission().check(_reply(2), 2)
