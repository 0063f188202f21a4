"""The alerts of ZooKeeper's monitoring guide, and zkstore's own, each with series that must make it fire.

A series is in the notation of `promtool test rules`: a first value, and what is added or repeated each minute.
"""

from typing import Final

OFFICIAL: Final[dict[str, tuple[str, dict[str, str]]]] = {
    "down": ("up == 0", {"up": "0x10"}),
    "many_znodes": ("znode_count > 1000000", {"znode_count": "1000001x10"}),
    "many_connections": ("num_alive_connections > 50", {"num_alive_connections": "51x10"}),
    "much_data": ("approximate_data_size / 1024 / 1024 > 1 * 1024", {"approximate_data_size": "1073741825x10"}),
    "many_watches": ("watch_count > 10000", {"watch_count": "10001x10"}),
    "election": ("increase(election_time_count[5m]) > 0", {"election_time_count": "1+1x10"}),
    "many_files": ("open_file_descriptor_count > 300", {"open_file_descriptor_count": "301x10"}),
    "slow_fsync": ("rate(fsynctime_sum[1m]) > 100", {"fsynctime_sum": "0+12000x10"}),
    "slow_snapshots": ("rate(snapshottime_sum[5m]) > 100", {"snapshottime_sum": "0+12000x10"}),
    "slow_answers": ("avg_latency > 100", {"avg_latency": "101x10"}),
    "little_memory": (
        'jvm_memory_bytes_used{area="heap"} / jvm_memory_bytes_max{area="heap"} > 0.8',
        {'jvm_memory_bytes_used{area="heap"}': "81x10", 'jvm_memory_bytes_max{area="heap"}': "100x10"},
    ),
}

OWN: Final[dict[str, dict[str, str]]] = {
    "ZkstoreServerDown": {'up{job="zkstore"}': "0x60"},
    "ZkstoreNoLeader": {'zkstore_leader{instance="1"}': "0x60", 'zkstore_leader{instance="2"}': "0x60"},
    "ZkstoreNotServing": {"zkstore_serving": "0x60"},
    "ZkstoreVoterMissing": {"quorum_size": "3x60", "synced_followers": "1x60"},
    "ZkstoreWritesFail": {'zkstore_faults{kind="memory"}': "1x60", "zkstore_leader": "1x60"},
    "ZkstoreDiskFails": {'zkstore_faults{kind="disk"}': "1x60"},
    "ZkstoreDiskLow": {'zkstore_warnings{kind="disk"}': "1x60"},
    "ZkstoreFault": {'zkstore_faults{kind="duplicate_id"}': "1x60"},
    "ZkstoreLearnerLags": {'zkstore_learner_lag_txns{server="2"}': "10001x60"},
    "ZkstoreTreesDiffer": {
        'zkstore_digest{job="a",instance="1"}': "5x60",
        'zkstore_digest{job="a",instance="2"}': "6x60",
        'zkstore_digest_zxid{job="a",instance="1"}': "9x60",
        'zkstore_digest_zxid{job="a",instance="2"}': "9x60",
        'quorum_size{job="a",instance="1"}': "3x60",
    },
    "ZkstoreDiffersFromApache": {"digest_mismatches_count": "0x20 1x40", "zkstore_observes_apache": "1x60"},
    "ZkstoreEndedBroken": {"unrecoverable_error_count": "1x60"},
    "ZkstoreHistoryOverBudget": {"zkstore_history_bytes": "16x60", "zkstore_history_budget_bytes": "10x60"},
    "ZkstoreHistoryShort": {
        "zkstore_history_seconds": "3600x60",
        "zkstore_history_bytes": "9x60",
        "zkstore_history_budget_bytes": "10x60",
    },
    "ZkstoreLargeValue": {'zkstore_warnings{kind="large_value"}': "1x60"},
    "ZkstoreLargeList": {'zkstore_warnings{kind="large_list"}': "1x60"},
    "ZkstoreCertificateExpires": {'zkstore_warnings{kind="certificate"}': "1x60"},
    "ZkstoreDamageFound": {'zkstore_warnings{kind="damage"}': "1x60"},
    "ZkstoreDamageUnrepaired": {"zkstore_damaged_files": "1x60"},
    "ZkstoreOldServerRuns": {"zkstore_old_servers": "1x60"},
    "ZkstoreFork": {'zkstore_warnings{kind="fork"}': "1x60"},
    "ZkstoreBackupOld": {'zkstore_warnings{kind="backup"}': "1x60"},
    "ZkstoreStalls": {'zkstore_stall_seconds{quantile="0.99"}': "0.6x60"},
    "ZkstoreSlowDisk": {"fsynctime_sum": "0+6000x60", "fsynctime_count": "0+100x60"},
    "ZkstoreManyElections": {"looking_count": "0+1x60", "uptime": "0+60000x60"},
    "ZkstoreMemoryTight": {"zkstore_memory_used_ratio": "0.9x60"},
    "ZkstoreDescriptorsShort": {"open_file_descriptor_count": "9x60", "max_file_descriptor_count": "10x60"},
}
