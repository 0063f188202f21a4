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
          action: "Start the server. If it runs, check metricsProvider.httpPort and the network."

      - alert: ZkstoreNoLeader
        # An observer of Apache's servers has its leader among those.
        expr: sum by (job) (zkstore_leader) == 0 unless on (job) max by (job) (zkstore_observes_apache) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The ensemble {{ $labels.job }} has no leader"
          description: "No client can write."
          action: "Run `zkstore status` on a server. More than half of the voters must run, and reach each other's quorum port."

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
          description: "A voter is not in sync. Another failure may stop all writes."
          action: "Find the server with `zkstore status`. Start it, or replace it: `zkstore manual ensemble`."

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
          action: "Run `zkstore status` on a server. It prints the cause and the remedy. If the leader keeps changing, run it several times."

      - alert: ZkstoreDiskFails
        expr: zkstore_faults{kind="disk"} > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full, hangs, or refuses writes"
          description: "The disk is full, hung or failing, so the ensemble cannot rely on this server to store writes."
          action: "Do not stop any other server. Free space on that disk, or replace the server: `zkstore manual recovery`."

      - alert: ZkstoreDiskLow
        expr: zkstore_warnings{kind="disk"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A disk of {{ $labels.instance }} is low on space"
          description: "A disk is low on space. All writes fail once most voters' disks are full."
          action: "Free space on that disk, enlarge it, or run `zkstore scrub --compact`. Never delete files in the data directory. See `zkstore manual sizing`."

      - alert: ZkstoreFault
        expr: zkstore_faults{kind!~"disk|fork|no_leader|old_server"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} knows of a fault of the kind {{ $labels.kind }}"
          description: "A member is missing, lags, is at a memory or connection limit, or cannot reach another member."
          action: "Run `zkstore status` on that server. It prints the cause and the remedy."

      - alert: ZkstoreLearnerLags
        expr: zkstore_learner_lag_txns > 10000 or (zkstore_learner_lag_txns and zkstore_learner_lag_seconds >= 2)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Server {{ $labels.server }} is {{ $value }} txns behind its leader"
          description: "A follower or observer lags, so its clients read old data."
          action: "Check its disk, its processor and its link to the leader."

      - alert: ZkstoreTreesDiffer
        expr: >-
          max by (job) (zkstore_digest) != min by (job) (zkstore_digest)
          and on (job) max by (job) (zkstore_digest_zxid) == min by (job) (zkstore_digest_zxid)
          and on (job) max by (job) (quorum_size) > 1
        labels: {severity: critical}
        annotations:
          summary: "Servers of {{ $labels.job }} hold different trees at the same zxid"
          description: "The servers' trees differ at the same zxid, so at least one server has wrong data."
          action: "Find the server with `zkstore status`. Stop it, keep its data directory for a bug report, and replace the server: `zkstore manual ensemble`."

      - alert: ZkstoreDiffersFromApache
        expr: increase(digest_mismatches_count[1h]) > 0 and on (job, instance) zkstore_observes_apache == 1
        labels: {severity: critical}
        annotations:
          summary: "The tree of {{ $labels.instance }} differed from that of the leader it observes"
          description: "The observer's tree differed from Apache ZooKeeper's, so the observer fetched the tree again."
          action: "Find the first differing transaction in the observer's log. Do not migrate until you know the cause."

      - alert: ZkstoreOldServerRuns
        expr: max by (job) (zkstore_old_servers) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "A server answers at an address that {{ $labels.job }} has taken over from"
          description: "A server answers at one of ZooKeeper's old addresses, so clients may use two different trees."
          action: "Run `zkstore status`. Stop and disable the servers that you no longer use, ZooKeeper's or zkstore's, and keep their data. See `zkstore manual check-migration`."

      - alert: ZkstoreEndedBroken
        expr: unrecoverable_error_count > 0 and on (job, instance) zkstore_serving
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} stopped because an invariant was broken"
          description: "The server found its own state inconsistent, and stopped to protect your data."
          action: "Run `zkstore verify` on its data directory. To clear the alert, move the crash dumps (broken-*) out of that directory. Keep them for a bug report."

      - alert: ZkstoreHistoryOverBudget
        # Somewhat more than the budget is usual: what a start needs always stays.
        expr: zkstore_history_bytes > 1.5 * zkstore_history_budget_bytes
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Log and snapshots of {{ $labels.instance }} take {{ $value | humanize1024 }}B"
          description: "The log and snapshots far exceed zkstore.historyBytesMax, because a restart or a lagging server still needs them."
          action: "Check the free disk space, and raise zkstore.historyBytesMax. If you have just lowered it, run `zkstore scrub --compact`."

      - alert: ZkstoreHistoryShort
        # Only where the budget is used up: a young server has a short past, too.
        expr: zkstore_history_seconds < 86400 and zkstore_history_bytes > 0.7 * zkstore_history_budget_bytes
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The history of {{ $labels.instance }} covers only {{ $value | humanizeDuration }}"
          description: "History and undo reach back less than a day."
          action: "Raise zkstore.historyBytesMax, or find the busiest writers with `zkstore top`."

      - alert: ZkstoreStalls
        expr: zkstore_stall_seconds{quantile="0.99"} > 0.5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} stalls for {{ $value | humanizeDuration }} at a time"
          description: "The server pauses, so replies are late and sessions with short timeouts may expire."
          action: "Give the server a core of its own. Check for CPU limits and swapping."

      - alert: ZkstoreSlowDisk
        expr: rate(fsynctime_sum[5m]) / rate(fsynctime_count[5m]) > 50 and on (job, instance) zkstore_serving
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes {{ $value | humanize }} ms to get writes onto its disk"
          description: "An fsync takes more than 50 ms on average, and writes wait for it."
          action: "Move other load off that disk, or put dataLogDir on a faster one."

      - alert: ZkstoreManyElections
        # Each server that has restarted explains two: one to move the leadership away from it, and one for its stop.
        expr: >-
          increase(looking_count[30m]) > on (job) group_left () (3 + 2 * sum by (job) (resets(uptime[30m]) > bool 0))
          and on (job, instance) zkstore_serving
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has entered {{ $value | humanize }} elections in half an hour"
          description: "Elections are frequent, and each delays requests."
          action: "Look for restarts, stalls and network faults in the logs. On a slow network, raise tickTime."

      - alert: ZkstoreMemoryTight
        expr: zkstore_memory_used_ratio > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of the memory that its tree may fill"
          description: "Memory is running low. Near the limit, the server rejects writes that grow the tree."
          action: "Delete znodes that you do not need, or raise the container's limit or zkstore.memoryBytesMax."

      - alert: ZkstoreDescriptorsShort
        expr: >-
          zkstore_connections_used_ratio > 0.8
          or (open_file_descriptor_count / max_file_descriptor_count > 0.85 and on (job, instance) zkstore_serving)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its connections or file descriptors"
          description: "Connections or file descriptors are running out. At the limit, new clients cannot connect."
          action: "Raise the limit on open files (ulimit -n, LimitNOFILE), or maxCnxns. Look for a client that leaks connections."

      # The server's settings hold the thresholds of the next four, so that its log and `zkstore status` agree.
      - alert: ZkstoreLargeValue
        expr: max by (job) (zkstore_warnings{kind="large_value"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Values near jute.maxbuffer in {{ $labels.job }}: {{ $value }}"
          description: "A value is close to jute.maxbuffer, above which writes fail."
          action: "Find the znode with `zkstore status` on a server, or in its log. Split the value, or raise jute.maxbuffer on all servers and clients."

      - alert: ZkstoreLargeList
        expr: max by (job) (zkstore_warnings{kind="large_list"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Lists of children near jute.maxbuffer in {{ $labels.job }}: {{ $value }}"
          description: "A list of children is close to jute.maxbuffer, above which Java clients that read it lose their connection."
          action: "Find the znode with `zkstore status` on a server, or in its log. Delete children, or spread them over several parents."

      - alert: ZkstoreCertificateExpires
        expr: zkstore_warnings{kind="certificate"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }}, or of one of its clients, expires soon, or has expired"
          description: "A certificate expires soon or has expired. After expiry, new TLS connections fail."
          action: "Find the certificate in the server's log, and replace its file. A server reloads its certificate without a restart; a client has to reconnect."

      - alert: ZkstoreDamageFound
        expr: zkstore_warnings{kind="damage"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found a damaged file"
          description: "The server found a damaged file, and repairs it from memory. Its disk or memory may be failing."
          action: "Find the file in the server's log, and check the machine's disk and memory. See `zkstore manual durability`."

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
          description: "A server's data was changed outside its ensemble, so the others reject that server."
          action: "Follow the advice of `zkstore status`. See `zkstore manual recovery`."

      - alert: ZkstoreBackupOld
        expr: max by (job) (zkstore_warnings{kind="backup"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has no recent backup"
          description: "The newest backup is older than zkstore.backupWarningHours."
          action: "Find out why the job fails: `journalctl -u zkstore-backup`. See `zkstore manual backup`."
