# Alerts for zkstore. They expect one Prometheus job per ensemble. Change the thresholds to suit your servers.
# `zkstore manual alerts` shows each alert's description and action, so keep each of these on one line.
# Other programs have metrics of the same names, so a rule without one of zkstore's own also asks for zkstore_serving.

groups:
  - name: zkstore
    rules:
      - alert: ZkstoreServerDown
        # A target is zkstore's if it said so within a day. If it has said nothing, the name of its job decides.
        expr: >-
          (up == 0 and on (job, instance) count_over_time(zkstore_serving[1d]))
          or (up{job=~".*(zkstore|zookeeper).*|(.*[^A-Za-z])?zk([^A-Za-z].*)?"} == 0
          unless on (job, instance) count_over_time(znode_count[1d]))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Prometheus cannot reach the server."
          action: "Start the server. If it is already running, check its setting metricsProvider.httpPort, and the network."

      - alert: ZkstoreNoLeader
        # An observer of Apache's servers has its leader among those.
        expr: sum by (job) (zkstore_leader) == 0 unless on (job) max by (job) (zkstore_observes_apache) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The ensemble {{ $labels.job }} has no leader"
          description: "The ensemble has no leader, so no client can write."
          action: "Run `zkstore status` on a server. To elect a leader, more than half of the voters must be running, and able to connect to each other (usually on port 2888)."

      - alert: ZkstoreNotServing
        expr: zkstore_serving == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs, but serves no clients"
          description: "The server has no leader, or is still catching up."
          action: "Run `zkstore status` on that server. It prints the cause and the remedy."

      - alert: ZkstoreVoterMissing
        expr: quorum_size - synced_followers - 1 > 0 and on (job, instance) zkstore_serving
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Voters of {{ $labels.job }} that are not in sync with the leader: {{ $value }}"
          description: "A voting server is down, or is not in sync with the leader. Another failure may stop all writes."
          action: "Find the server with `zkstore status`. Start it, or replace it. For the steps, see `zkstore manual ensemble`."

      # The next three rest on the servers' own judgement, which `zkstore status` shows too.
      - alert: ZkstoreWritesFail
        # A leader that commits nothing steps down, and so may the next one. So the last two terms judge by job, over
        # time. The trouble must come again, because the ensemble gets over a single stall, or a restart, by itself.
        expr: >-
          zkstore_failures_tolerated < 0
          or (zkstore_faults{kind="memory"} > 0 and on (job, instance) zkstore_leader == 1)
          or (max by (job) (max_over_time(zkstore_faults{kind="no_commits"}[1m])) > 0
          and max by (job) (max_over_time(zkstore_faults{kind="no_commits"}[3m] offset 1m)) > 0)
          or (min by (job) (min_over_time(zkstore_failures_tolerated[1m])) < 0
          and min by (job) (min_over_time(zkstore_failures_tolerated[3m] offset 1m)) < 0
          unless max by (job) (resets(uptime[5m])) > 0)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Writes to {{ $labels.job }} fail"
          description: "Writes take seconds or do not commit, or the tree is at its memory limit."
          action: "Run `zkstore status` on a server. It prints the cause and the remedy. If the leader keeps changing, run the command several times, because a single run can miss the fault."

      - alert: ZkstoreDiskFails
        expr: zkstore_faults{kind="disk"} > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full, hangs, or refuses writes"
          description: "The disk is full, hung or failing, so the ensemble cannot rely on this server to store writes."
          action: "Do not stop any other server. Free space on that disk, or replace the server. For the steps, see `zkstore manual recovery`."

      - alert: ZkstoreDiskLow
        expr: zkstore_warnings{kind="disk"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A disk of {{ $labels.instance }} is low on space"
          description: "A disk is low on space. If the disks of a majority of the voters fill up, all writes fail."
          action: "Free space on that disk, enlarge it, or shrink the server's files with `zkstore scrub --compact`. Never delete files in the data directory. See `zkstore manual sizing`."

      - alert: ZkstoreFault
        expr: zkstore_faults{kind!~"disk|fork|no_leader|old_server"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} knows of a fault of the kind {{ $labels.kind }}"
          description: "A server is down, lags behind the leader, is at a memory or connection limit, or cannot reach another server."
          action: "Run `zkstore status` on the server that the alert names. It prints the cause and the remedy."

      - alert: ZkstoreLearnerLags
        expr: zkstore_learner_lag_txns > 10000 or (zkstore_learner_lag_txns and zkstore_learner_lag_seconds >= 2)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Server {{ $labels.server }} is {{ $value }} txns behind its leader"
          description: "A follower or observer lags, so its clients read old data."
          action: "Check that server's disk, its CPU load, and its network connection to the leader."

      - alert: ZkstoreTreesDiffer
        expr: >-
          max by (job) (zkstore_digest) != min by (job) (zkstore_digest)
          and on (job) max by (job) (zkstore_digest_zxid) == min by (job) (zkstore_digest_zxid)
          and on (job) max by (job) (quorum_size) > 1
        labels: {severity: critical}
        annotations:
          summary: "Servers of {{ $labels.job }} hold different trees at the same zxid"
          description: "The servers' trees differ at the same zxid, so at least one server has wrong data."
          action: "Find the server whose tree differs with `zkstore status`. Stop that server, keep its data directory for a bug report, and replace the server. For the steps, see `zkstore manual ensemble`."

      - alert: ZkstoreDiffersFromApache
        expr: increase(digest_mismatches_count[1h]) > 0 and on (job, instance) zkstore_observes_apache == 1
        labels: {severity: critical}
        annotations:
          summary: "The tree of {{ $labels.instance }} differed from that of the leader it observes"
          description: "A zkstore server that observes Apache ZooKeeper found that its tree differed from ZooKeeper's. It has therefore fetched the whole tree again."
          action: "Read that server's log, which names the first transaction at which the trees differed. Do not migrate to zkstore until you know the cause."

      - alert: ZkstoreOldServerRuns
        expr: max by (job) (zkstore_old_servers) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "A server answers at an address that {{ $labels.job }} has taken over from"
          description: "After a migration from ZooKeeper, a server is running at the address of one of the replaced servers. Its clients may see a different tree than zkstore's clients."
          action: "Run `zkstore status`. Decide whether the old or the new ensemble is the one in use. Stop and disable the other ensemble's servers, and keep their data. See `zkstore manual check-migration`."

      - alert: ZkstoreEndedBroken
        expr: unrecoverable_error_count > 0 and on (job, instance) zkstore_serving
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} stopped because an invariant was broken"
          description: "The server found its own state inconsistent, and stopped to protect your data."
          action: "Run `zkstore verify` on its data directory. To clear the alert, move the crash dumps, whose names begin with `broken-`, out of that directory. Keep the dumps for a bug report."

      - alert: ZkstoreHistoryOverBudget
        # Somewhat more than the budget is usual: what a start needs always stays.
        expr: zkstore_history_bytes > 1.5 * zkstore_history_budget_bytes
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Log and snapshots of {{ $labels.instance }} take {{ $value | humanize1024 }}B"
          description: "The transaction log and the snapshots take far more space than zkstore.historyBytesMax allows. The server cannot delete them, because it would need them to restart, or to bring a lagging server up to date."
          action: "Check the free disk space, and raise zkstore.historyBytesMax. If you have just lowered that setting to save space, run `zkstore scrub --compact`."

      - alert: ZkstoreHistoryShort
        # Only where the budget is used up: a young server has a short past, too.
        expr: zkstore_history_seconds < 86400 and zkstore_history_bytes > 0.7 * zkstore_history_budget_bytes
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The history of {{ $labels.instance }} covers only {{ $value | humanizeDuration }}"
          description: "The history covers less than a day, so you cannot read or undo older changes."
          action: "Raise zkstore.historyBytesMax, or find the busiest writers with `zkstore top`."

      - alert: ZkstoreStalls
        expr: zkstore_stall_seconds{quantile="0.99"} > 0.5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} stalls for {{ $value | humanizeDuration }} at a time"
          description: "The server's process stalls from time to time. Its replies are late, and sessions with short timeouts may expire."
          action: "Give the server a CPU core of its own. Check for CPU limits and swapping."

      - alert: ZkstoreSlowDisk
        expr: rate(fsynctime_sum[5m]) / rate(fsynctime_count[5m]) > 50 and on (job, instance) zkstore_serving
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes {{ $value | humanize }} ms to get writes onto its disk"
          description: "An fsync takes more than 50 ms on average, and writes wait for it."
          action: "Stop other programs from using that disk, or move the transaction log (dataLogDir) to a faster disk."

      - alert: ZkstoreManyElections
        # Each server that has restarted explains two: one to move the leadership away from it, and one for its stop.
        expr: >-
          increase(looking_count[30m]) > on (job) group_left () (3 + 2 * sum by (job) (resets(uptime[30m]) > bool 0))
          and on (job, instance) zkstore_serving
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has entered {{ $value | humanize }} elections in half an hour"
          description: "The servers often elect a new leader, and each election delays requests."
          action: "Look for restarts, stalls and network faults in the logs. On a slow network, raise tickTime."

      - alert: ZkstoreMemoryTight
        expr: zkstore_memory_used_ratio > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of the memory that its tree may fill"
          description: "Memory is running low. Near the limit, the server rejects writes that grow the tree."
          action: "Delete znodes that you do not need, or raise the memory limit: either that of the server's container, or the setting zkstore.memoryBytesMax."

      - alert: ZkstoreDescriptorsShort
        expr: >-
          zkstore_connections_used_ratio > 0.8
          or (open_file_descriptor_count / max_file_descriptor_count > 0.85 and on (job, instance) zkstore_serving)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its connections or file descriptors"
          description: "Connections or file descriptors are running out. At the limit, new clients cannot connect."
          action: "Raise the limit on open files (ulimit -n, or systemd's LimitNOFILE), or the limit on connections (maxCnxns). Look for a client that leaks connections."

      # The server's settings hold the thresholds of the next four, so that its log and `zkstore status` agree.
      - alert: ZkstoreLargeValue
        expr: max by (job) (zkstore_warnings{kind="large_value"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Values near jute.maxbuffer in {{ $labels.job }}: {{ $value }}"
          description: "A znode's value is close to the size limit jute.maxbuffer. Writing a larger value fails."
          action: "To find the znode, run `zkstore status` on a server, or read a server's log. Split the value, or raise jute.maxbuffer on all servers and clients."

      - alert: ZkstoreLargeList
        expr: max by (job) (zkstore_warnings{kind="large_list"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Lists of children near jute.maxbuffer in {{ $labels.job }}: {{ $value }}"
          description: "The names of a znode's children together are close to the size limit jute.maxbuffer. Beyond that size, a Java client that lists the children loses its connection."
          action: "To find the znode, run `zkstore status` on a server, or read a server's log. Delete children, or spread them over several parents."

      - alert: ZkstoreCertificateExpires
        expr: zkstore_warnings{kind="certificate"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }}, or of one of its clients, expires soon, or has expired"
          description: "A certificate expires soon or has expired. After expiry, new TLS connections fail."
          action: "The server's log says which certificate it is. Replace that certificate's file. A server loads a new certificate without a restart; a client uses its new certificate only after it reconnects."

      - alert: ZkstoreDamageFound
        expr: zkstore_warnings{kind="damage"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found a damaged file"
          description: "The server found a damaged file, and rewrites it from the data that it holds in memory. The machine's disk or RAM may be failing."
          action: "The server's log says which file it is. Check the machine's disk and RAM. See `zkstore manual durability`."

      - alert: ZkstoreDamageUnrepaired
        expr: zkstore_damaged_files > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot repair a damaged file"
          description: "The server cannot repair a damaged file. Its tree in memory is intact, but a restart may fail."
          action: "Keep the server running. Its log says what stops the repair; most often the disk lacks room for a new file."

      - alert: ZkstoreFork
        expr: max by (job) (zkstore_warnings{kind="fork"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "the histories of some servers of {{ $labels.job }} have forked"
          description: "A server has transactions that conflict with those of the other servers, for example because a backup was restored onto that server alone. The other servers therefore reject it."
          action: "Follow the advice of `zkstore status`. See `zkstore manual recovery`."

      - alert: ZkstoreBackupOld
        expr: max by (job) (zkstore_warnings{kind="backup"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has no recent backup"
          description: "The newest backup is older than zkstore.backupWarningHours."
          action: "Find out why the backup job fails: `journalctl -u zkstore-backup`. See `zkstore manual backup`."
