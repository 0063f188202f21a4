"""A report and the four-letter words lead to one model."""

from zkstore.control.status.findings import Kind
from zkstore.control.status.member_status import MemberStatus, compare, from_report, from_words, parse_word
from zkstore.control.status.survey import Survey


def test_a_report_and_the_words_give_the_same_status() -> None:
    version, mntr = "3.9.4-zkstore-0.5.0, built on", {"global_sessions": 4}
    figures = {"version": version, "zxid": 26, "connections": 2, "mntr": mntr, "digests": [[26, 7]], "disk_bytes": 3}
    words = {
        "srvr": f"Zookeeper version: {version}\nConnections: 3\nZxid: 0x1a\nMode: leader\n",
        "mntr": "zk_global_sessions\t4\n",
        "hash": "1a: 7\n",
        "dirs": "datadir_size: 1\nlogdir_size: 2\n",
    }
    status = from_report("a:1", {"facts": {"mode": "leader"}, "figures": figures})
    assert status == from_words("a:1", {word: parse_word(word, text) for word, text in words.items()})
    assert (status.release, status.sessions, status.digests) == ("0.5.0", 4, {26: 7})


def test_a_tree_that_differs_makes_the_judgement_doubtful() -> None:
    servers = [MemberStatus("a:1", mode="leader", digests={1: 7}), MemberStatus("b:2", mode="follower", digests={1: 8})]
    findings = compare(servers)
    assert [(each.kind, each.server) for each in findings] == [(Kind.TREE_DIFFERS, "b:2")]
    assert Survey(servers, findings).contradictions == ["the tree of b:2 differs from the leader's"]
