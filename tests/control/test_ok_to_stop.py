"""Which member `--ok-to-stop` means."""

from zkstore.control.status import ok_to_stop
from zkstore.control.status.member_status import MemberStatus
from zkstore.control.status.survey import Survey
from zkstore.server.health.facts import Facts, Learner, Voting
from zkstore.server.health.judgement import judge


def test_a_host_is_known_by_the_address_that_was_asked_although_no_report_names_it() -> None:
    ids, voting = [1, 2, 3], Voting([[[1, 1], [2, 1], [3, 1]]])
    leader = Facts(1, "leader", leader_id=1, member_ids=ids, votings=[voting], learners=[Learner(2), Learner(3)])
    servers = [MemberStatus(f"zk{number}:2281", server_id=number) for number in ids]
    surveyed = Survey(servers, [], judge([leader]), {number: {"server_id": number} for number in ids})
    assert ok_to_stop.verdict(surveyed, "zk2").reason.startswith("ok to stop server 2")
