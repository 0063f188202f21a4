"""The output of the admin commands, compared with names and formats recorded from Apache ZooKeeper 3.8."""

import re
from collections.abc import Collection, Iterable
from dataclasses import replace
from typing import Any

import pytest

from tests.admin.recorded_server import EXPIRY_MS, FIRST, FIRST_CLIENT, SECOND, MemberOfThree, RecordedServer
from tests.admin.route_calls import ask
from zkstore.admin.commands.table import COMMANDS
from zkstore.consensus.state import LearnerStatus
from zkstore.server.stats import ConnectionStats, LastSnapshot
from zkstore.version import ZOOKEEPER_VERSION

CONNECTION = {
    "remote_socket_address": "127.0.0.1:53122",
    "interest_ops": 1,
    "outstanding_requests": 0,
    "packets_received": 6,
    "packets_sent": 6,
}
WHOLE_CONNECTION = {
    **CONNECTION,
    "session_id": FIRST,
    "last_operation": "GETD",
    "established": 1_795_352_694_190,
    "session_timeout": 10_000,
    "last_cxid": 5,
    "last_zxid": 6,
    "last_response_time": 748_036,
    "last_latency": 0,
    "min_latency": 0,
    "avg_latency": 5,
    "max_latency": 14,
}
BUFFERS = {"last_buffer_size": -1, "min_buffer_size": -1, "max_buffer_size": -1}
STATISTICS = {
    "version": ZOOKEEPER_VERSION,
    "read_only": False,
    "server_stats": {
        "packets_sent": 32,
        "packets_received": 32,
        "fsync_threshold_exceed_count": 0,
        "client_response_stats": BUFFERS,
        "data_dir_size": 67_109_337,
        "log_dir_size": 4_096,
        "provider_null": False,
        "server_state": "standalone",
        "last_processed_zxid": 6,
        "outstanding_requests": 0,
        "avg_latency": 3.75,
        "max_latency": 14,
        "min_latency": 0,
        "num_alive_client_connections": 3,
        "auth_failed_count": 0,
        "non_mtlsremote_conn_count": 0,
        "non_mtlslocal_conn_count": 0,
        "uptime": 4070,
    },
    "client_response": BUFFERS,
    "node_count": 9,
}
RECORDED: dict[str, dict[str, Any]] = {
    "configuration": {
        "client_port": 28471,
        "data_dir": "/srv/data",
        "data_log_dir": "/srv/data",
        "tick_time": 2000,
        "max_client_cnxns": 60,
        "min_session_timeout": 4000,
        "max_session_timeout": 40000,
        "server_id": 0,
        "client_port_listen_backlog": -1,
    },
    "connections": {"connections": [WHOLE_CONNECTION], "secure_connections": [WHOLE_CONNECTION]},
    "dirs": {"datadir_size": 67_109_337, "logdir_size": 4_096},
    "dump": {
        "expiry_time_to_session_ids": {str(EXPIRY_MS - 2000): [], str(EXPIRY_MS): [SECOND, FIRST]},
        "session_id_to_ephemeral_paths": {str(SECOND): ["/eph"], str(FIRST): ["/lock/n-0000000000", "/lock/m"]},
    },
    "get_trace_mask": {"tracemask": 306},
    "hash": {
        "digests": [
            {"zxid": 0x80, "digest": 12345, "digest_version": 0},
            {"zxid": 0x1FF, "digest": 18446744073709551615, "digest_version": 0},
        ]
    },
    "initial_configuration": {
        "initial_configuration": "dataDir=/srv/data\nclientPortAddress=127.0.0.1\nclientPort=28471\n"
    },
    "is_read_only": {"read_only": False},
    "last_snapshot": {"zxid": "ffffffffffffffff", "timestamp": -1},
    "leader": {"error": "server is not initialized"},
    "observers": {"synced_observers": 0, "observers": []},
    "ruok": {},
    "server_stats": STATISTICS,
    "set_trace_mask": {"error": "setTraceMask requires long traceMask argument"},
    "stats": {**STATISTICS, "connections": [CONNECTION], "secure_connections": [CONNECTION]},
    "voting_view": {"current_config": {}},
    "watch_summary": {"num_connections": 2, "num_paths": 3, "num_total_watches": 4},
    "watches": {"session_id_to_watched_paths": {str(FIRST): ["/lock", "/eph"], str(SECOND): ["/lock", "/nothing"]}},
    "watches_by_path": {"path_to_session_ids": {"/lock": [FIRST, SECOND], "/eph": [FIRST], "/nothing": [SECOND]}},
    "zabstate": {"voting": False, "zabstate": ""},
}


class Server(RecordedServer):
    """One client without TLS, and one with."""

    def connections(self) -> Iterable[ConnectionStats]:
        return [FIRST_CLIENT, FIRST_CLIENT._replace(is_secure=True)]


@pytest.mark.parametrize("name", RECORDED)
def test_a_command_returns_what_apache_returns_under_all_its_names(name: str) -> None:
    [command] = [each for each in COMMANDS if each.names[0] == name]
    for alias in command.names:
        heard = ask(Server(), f"/{alias}")
        assert heard.fields == {"error": None, **RECORDED[name], "command": name}
        assert heard.status == 200


def test_every_command_that_apache_has_is_there() -> None:
    listing = ask(Server(), "").content.decode()
    names = re.findall(r'<a href="/commands/(\w+)">\1</a>\n<br/>', listing)
    more = {"monitor", "environment", "system_properties", "snapshot", "restore", "shed_connections"}
    resets = "connection_stat_reset", "stat_reset", "observer_connection_stat_reset"
    limiting = "end_session", "lift", "limit", "limits", "refuse"
    moving = "hand_over", "rebalance", "share"
    reporting = "health", "top", "warnings"
    assert set(names) == {*RECORDED, *more, *resets, *limiting, *moving, *reporting, "scrub", "scrub_status", "compact"}
    assert ask(Server(), "/").content == listing.encode()


def test_monitor_has_what_dashboards_read() -> None:
    fields = ask(Server(), "/monitor").fields
    assert fields["version"] == ZOOKEEPER_VERSION
    read = {"server_state": "standalone", "avg_latency": 3.75, "znode_count": 9, "watch_count": 5, "uptime": 4070}
    assert fields.items() >= read.items()
    assert fields.keys() >= {"cnt_snapshottime", "avg_readlatency", "commit_count", "num_alive_connections"}
    assert not [name for name in fields if "secret" in name]


def test_resets_and_the_trace_mask_reach_the_server() -> None:
    server = Server()
    assert ask(server, "/crst").fields == {"command": "connection_stat_reset", "error": None}
    assert ask(server, "/srst").fields == {"command": "stat_reset", "error": None}
    assert server.resets == ["connections", "server"]
    assert ask(server, "/stmk?traceMask=-7").fields["tracemask"] == -7 == ask(server, "/gtmk").fields["tracemask"]
    for wrong in ("7x", "", "9223372036854775808"):
        error = ask(server, f"/stmk?traceMask={wrong}").fields["error"]
        assert error.startswith("setTraceMask requires long traceMask argument")
    assert server.trace_mask == -7


def test_the_last_snapshot_has_its_zxid_and_time() -> None:
    class Kept(Server):
        def last_snapshot(self) -> LastSnapshot:
            return LastSnapshot(0x1_0000_00FF, 1_797_765_601)

    assert ask(Kept(), "/lsnp").fields.items() >= {"zxid": "1000000ff", "timestamp": 1_797_765_601}.items()


def test_paths_stay_text() -> None:
    class Watched(Server):
        def data_watches(self) -> Iterable[tuple[bytes, Collection[int]]]:
            return [('/a"\n</script>/Zoë\u2028'.encode(), (FIRST,)), (b"/\xff", (FIRST,))]

    found = ask(Watched(), "/wchp").fields["path_to_session_ids"]
    assert found == {'/a"\n</script>/Zoë\u2028': [FIRST], "/\ufffd": [FIRST]}


# --- in an ensemble -------------------------------------------------------------------------------


def test_a_leader_reports_its_learners() -> None:
    leader = MemberOfThree(1, "leader", leader_id=1)
    leader.learners = (LearnerStatus(2, 0, True, True, 9, 0), LearnerStatus(3, 0, False, True, 8, 0))
    assert ask(leader, "/lead").fields.items() >= {"is_leader": True, "leader_id": 1, "leader_ip": "127.0.0.1"}.items()
    observers = ask(leader, "/obsr").fields
    assert observers["synced_observers"] == 1
    assert observers["observers"][0].items() >= {"sid": 3, "last_zxid": 8}.items()
    assert ask(leader, "/srvr").fields["proposal_stats"] == {
        "last_buffer_size": 48,
        "min_buffer_size": 48,
        "max_buffer_size": 36260,
    }
    voters = ask(leader, "/voting_view").fields["current_config"]
    assert voters.keys() == {"1", "2"}
    assert voters["2"]["server_addresses"] == ["[0:0:0:0:0:0:0:1]:24284", "127.0.0.1:24282"]
    assert voters["1"] == {
        "server_addresses": ["127.0.0.1:24281"],
        "election_addresses": ["127.0.0.1:24381"],
        "client_address": "",
        "learner_type": "participant",
    }


def test_zabstate_reports_the_servers_phase() -> None:
    follower = MemberOfThree(1, "follower")
    fields = ask(follower, "/zabstate").fields
    assert fields["quorum_address"]["all_addresses"] == ["127.0.0.1:24281"]
    assert (
        fields.items()
        >= {
            "myid": 1,
            "is_leader": False,
            "voting": True,
            "last_zxid": "0x6",
            "zab_epoch": 0,
            "zab_counter": 6,
            "zabstate": "broadcast",
        }.items()
    )
    looking = replace(RecordedServer(), settings=follower.settings, serving=False)
    assert ask(looking, "/zabstate").fields.items() >= {"myid": 1, "zabstate": "election"}.items()


def test_the_statistics_agree_with_the_monitor() -> None:
    server = RecordedServer()
    server.member.replica.stats.auth_failures, server.member.replica.stats.non_mtls_remote = 2, 3
    server.traffic.last_reply_bytes = 20

    told, monitored = (ask(server, each).fields for each in ("/server_stats", "/monitor"))
    statistics = told["server_stats"]
    assert (statistics["auth_failed_count"], statistics["non_mtlsremote_conn_count"]) == (2, 3)
    assert (monitored["auth_failed_count"], monitored["non_mtls_remote_conn_count"]) == (2, 3)
    assert told["client_response"]["last_buffer_size"] == monitored["last_client_response_size"] == 20
