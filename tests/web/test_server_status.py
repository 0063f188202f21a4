"""The server status in the web UI."""

from tests.admin.recorded_server import MemberOfThree
from zkstore.consensus.membership import PeerAddress
from zkstore.consensus.state import LearnerStatus
from zkstore.server.config import observed_ensemble
from zkstore.server.config.observed_ensemble import ObservedVoter
from zkstore.web.server_status import _members


def test_a_learner_that_has_acknowledged_nothing_of_this_epoch_lags_by_what_is_in_it() -> None:
    server = MemberOfThree(2, "leader")
    server.learners = (LearnerStatus(1, 0, True, False, 0x5, 10), LearnerStatus(3, 0, False, True, 0x10000000F, 10))

    found = _members(server.ensemble())

    assert [member["lag"] for member in found] == [16, None, 1]


def test_no_address_of_an_observed_server_is_made_up() -> None:
    server = MemberOfThree(2, "observer")
    voters = (ObservedVoter(0, (PeerAddress("zk1", 2888, 3888),)), ObservedVoter(0, (PeerAddress("zk2", 2889, 3888),)))
    ensemble = server.ensemble()._replace(members=observed_ensemble.membership(voters, 200), server_id=200)

    found = _members(ensemble, is_apaches=True)

    assert [member["line"] for member in found] == ["zk1:2888", "zk2:2889", ""]
    assert [member["peer_address"] + member["client_address"] for member in found] == ["zk1:2888", "zk2:2889", ""]
