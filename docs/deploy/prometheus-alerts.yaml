# Alert rules for ShoalMQ. Add this file to rule_files, and scrape each node's /metrics in a job named shoalmq.
groups:
  - name: shoalmq
    rules:
      - alert: ShoalmqNodeDown
        expr: up{job="shoalmq"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          description: Read the node's log, and run "shoalmq cluster doctor" on another node.
      - alert: ShoalmqNoQuorum
        expr: max by (job, instance) (shoalmq_alarms{name="quorum"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} reaches no majority of some range, whose sessions or retained messages are not served."
          description: Start the missing nodes or repair the network; "shoalmq cluster doctor" names them.
      - alert: ShoalmqDiskFull
        expr: max by (job, instance) (shoalmq_store_full) == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} stores no new messages, because its disk is full."
          description: Enlarge the disk or free space on it, end unused sessions, or delete retained messages.
      - alert: ShoalmqDiskLow
        expr: max by (job, instance) (shoalmq_alarms{name="disk"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full."
          description: Enlarge the disk or free space on it, end unused sessions, or delete retained messages.
      - alert: ShoalmqCopyFails
        expr: max by (job, instance) (shoalmq_alarms{name="copies"}) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no room for the copy of a range, or the copy keeps starting over."
          description: Stop no other node. "shoalmq status" names the range and the remedy.
      - alert: ShoalmqMemoryHigh
        expr: max by (job, instance) (shoalmq_alarms{name="memory"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is short of memory in its process, its container or the heap of a thread."
          description: GET /api/v1/alarms says which, and what to do. A node slows down publishers from 70 % of its limit on.
      - alert: ShoalmqFleetTooLarge
        expr: max by (job, instance) (shoalmq_alarms{name="fleet"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} would run out of memory if all its clients acted at once."
          description: '"shoalmq status" names a value of limits.connectionsMax that fits.'
      - alert: ShoalmqBacklogFilling
        expr: max by (job, instance) (shoalmq_alarms{name="backlogs"}) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A backlog on {{ $labels.instance }} will soon be full, or makes its publishers wait."
          description: '"shoalmq status" names it, with the time that is left.'
      - alert: ShoalmqOfflineSessionsFull
        expr: max by (job, instance) (shoalmq_alarms{name="offline-sessions"}) == 1
        labels: { severity: warning }
        annotations:
          summary: "Offline sessions have filled their room on {{ $labels.instance }}, slow down a topic, or were ended."
          description: '"shoalmq status" says what is short. End the sessions that nobody needs, or add room.'
      - alert: ShoalmqClientIdsRefused
        expr: max by (job, instance) (shoalmq_alarms{name="client-ids"}) == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses clients whose client ids belong to other users."
          description: '"shoalmq refusals" names the clients. Give each device its own client id.'
      - alert: ShoalmqQueuesFull
        expr: max by (job, instance) (shoalmq_alarms{name="full-queues"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Sessions with full queues lose messages on {{ $labels.instance }}."
          description: Find them with "shoalmq clients list --largest-queues".
      - alert: ShoalmqLimitFilling
        expr: max by (job, instance) (shoalmq_alarms{name="limits"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has used 80 % of a limit or quota of stored data."
          description: '"shoalmq status" names it.'
      - alert: ShoalmqLimitReached
        expr: max by (job, instance) (shoalmq_alarms{name="limit-drops"}) == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} drops messages at a limit of retained, queued or delayed messages."
          description: '"shoalmq status" says which limit to raise.'
      - alert: ShoalmqMessagesDropped
        expr: max by (job, instance) (shoalmq_alarms{name="drops"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps dropping messages."
          description: '"shoalmq status" names the reasons, the clients and the remedies.'
      - alert: ShoalmqDiskSaturated
        expr: max by (job, instance) (shoalmq_alarms{name="disk-load"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is the limit, so publishers and persistent clients wait."
          description: Give its volume more IOPS or throughput, or retain and queue fewer messages.
      - alert: ShoalmqBottleneck
        expr: max by (job, instance) (shoalmq_alarms{name="bottleneck"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A thread or the other nodes limit {{ $labels.instance }}, so publishers wait."
          description: '"shoalmq status" names the cause, the loudest client and the remedy.'
      - alert: ShoalmqClientsRefused
        expr: max by (job, instance) (shoalmq_alarms{name="connections"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses clients at a limit of connections or open files."
          description: '"shoalmq status" says which limit to raise.'
      - alert: ShoalmqCertificateExpires
        expr: max by (job, instance) (shoalmq_alarms{name="certificate"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires soon, or has expired."
          description: GET /api/v1/alarms names the file. The node reads a new one without a restart.
      - alert: ShoalmqThreadStalled
        expr: max by (job, instance) (shoalmq_alarms{name="threads"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "A thread of {{ $labels.instance }} does not respond, so its clients are not served."
          description: '"shoalmq status" names the thread, and says whether it waits for a disk.'
      - alert: ShoalmqOutOfFileDescriptors
        expr: max by (job, instance) (shoalmq_alarms{name="descriptors"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has run out of file descriptors, and cannot accept connections."
          description: Raise its limit of open files, and look for descriptors that a plugin does not close.
      - alert: ShoalmqLogBlocked
        expr: max by (job, instance) (shoalmq_alarms{name="log"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} drops log lines, because its standard error is blocked."
          description: Check the log collector, or the disk of the log file. Clients are not affected.
      - alert: ShoalmqFileNotApplied
        expr: max by (job, instance) (shoalmq_alarms{name="files"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use a changed file of certificates, keys, passwords or rules."
          description: '"shoalmq status" names the file. Its previous content stays in force.'
      - alert: ShoalmqDefinitionNotApplied
        expr: max by (job, instance) (shoalmq_alarms{name="definitions"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot apply a stored bridge or chain."
          description: '"shoalmq status" says why. The node refuses the clients of such a chain.'
      - alert: ShoalmqAuthServerFails
        expr: max by (job, instance) (shoalmq_alarms{name="auth-servers"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot use a server of logins, rights or keys."
          description: '"shoalmq status" names the source and the cause. Clients that depend on it are refused.'
      - alert: ShoalmqAuthServerWarning
        expr: max by (job, instance) (shoalmq_alarms{name="auth-warnings"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Requests of {{ $labels.instance }} to a server of logins, rights or keys fail."
          description: '"shoalmq status" names the source and the cause. No good client is known to be refused so far.'
      - alert: ShoalmqWebhookFails
        expr: max by (job, instance) (shoalmq_alarms{name="webhook"}) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The webhook takes no events from {{ $labels.instance }}."
          description: '"shoalmq status" names the cause. Events are lost when their buffer is full.'
      - alert: ShoalmqKeySpacesDiverged
        expr: max by (job, service) (shoalmq_kv_key_spaces) > 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The data of {{ $labels.service }} was begun in two places."
          description: Run "shoalmq cluster doctor".
      - alert: ShoalmqNodeLost
        expr: max by (job) (shoalmq_cluster_hosts{state="lost"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A node has failed or is cut off from the others.
          description: Run "shoalmq cluster doctor".
      - alert: ShoalmqConnectionsNearLimit
        expr: sum by (job, instance) (shoalmq_connections) / sum by (job, instance) (shoalmq_connections_max) > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has over 90 % of the connections that it accepts."
          description: Add nodes, or raise limits.connectionsMax and the limit of open files.
      - alert: ShoalmqThreadSaturated
        expr: avg_over_time(shoalmq_event_loop_utilization[5m]) > 0.9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Thread {{ $labels.thread }} of {{ $labels.instance }} is busy over 90 % of the time."
          description: Add threads or nodes; docs/sizing.md says which.
      - alert: ShoalmqThreadRestarted
        expr: sum by (job, instance) (increase(shoalmq_thread_restarts_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "A thread of {{ $labels.instance }} died and was started again."
          description: The node's log has the error.
      - alert: ShoalmqEventsLost
        expr: sum by (job, instance, reason) (increase(shoalmq_events_lost_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} loses events of clients ({{ $labels.reason }})."
          description: docs/monitoring.md explains the reasons.
      - alert: ShoalmqBridgeDown
        expr: min by (job, bridge) (shoalmq_bridge_connected) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The bridge {{ $labels.bridge }} passes no messages to its target."
          description: Run "shoalmq bridges" for the cause and the remedy.
      - alert: ShoalmqBridgeBacklogGrows
        expr: sum by (job, bridge) (shoalmq_bridge_backlog_messages) > 10000 and sum by (job, bridge) (deriv(shoalmq_bridge_backlog_messages[10m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The backlog of the bridge {{ $labels.bridge }} keeps growing."
          description: Its target is slower than the publishers. Run "shoalmq bridges".
      - alert: ShoalmqSinkLacksBirths
        expr: max by (job, bridge) (shoalmq_bridge_missing_births) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The sink {{ $labels.bridge }} writes Sparkplug values without names or types."
          description: The command "shoalmq bridges" names the edge nodes, and "shoalmq rebirth" asks them for a birth.
      - alert: ShoalmqSinkSlowedByRejections
        expr: max by (job, bridge) (shoalmq_bridge_rejection_lag_seconds) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Rejected records make the sink {{ $labels.bridge }} fall behind."
          description: Its dead letters name the publishers and the reasons.
      - alert: ShoalmqBridgeLosesMessages
        expr: sum by (job, bridge, reason) (increase(shoalmq_bridge_drops_total{reason=~"queue_full|congested|too_large|refused|poison"}[5m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "The bridge {{ $labels.bridge }} loses messages ({{ $labels.reason }})."
          description: Run "shoalmq bridges".
      - alert: ShoalmqBacklogWithoutBridge
        expr: max by (job, tenant, bridge) (shoalmq_bridge_leftover_messages) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The removed bridge {{ $labels.bridge }} has a backlog."
          description: Run "shoalmq bridges hand-over", or end its session.
      - alert: ShoalmqGroupBehind
        expr: max by (job, tenant, name) (shoalmq_lag_oldest_seconds{kind="group"}) > 60 and max by (job, tenant, name) (delta(shoalmq_lag_messages{kind="group"}[3m])) >= 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The shared group {{ $labels.name }} of the tenant {{ $labels.tenant }} is behind, and is not catching up."
          description: Run "shoalmq lag". Add members, or end the group if it is no longer needed.
      - alert: ShoalmqQueueDown
        expr: max by (job, tenant, queue) (shoalmq_queue_running) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The queue {{ $labels.queue }} of the tenant {{ $labels.tenant }} hands out no jobs."
          description: Run "shoalmq queues" for the cause.
      - alert: ShoalmqQueueStalled
        expr: max by (job, tenant, queue) (shoalmq_queue_oldest_seconds) > 300 unless sum by (job, tenant, queue) (increase(shoalmq_queue_acknowledged_total[10m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Jobs wait in the queue {{ $labels.queue }} of the tenant {{ $labels.tenant }}, and no worker finishes any."
          description: Start or repair its workers; "shoalmq queues" says which.
      - alert: ShoalmqQueueGrows
        expr: max by (job, tenant, queue) (shoalmq_queue_oldest_seconds) > 300 and max by (job, tenant, queue) (deriv(shoalmq_queue_depth_messages[10m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The queue {{ $labels.queue }} of the tenant {{ $labels.tenant }} keeps growing."
          description: Start more workers.
      - alert: ShoalmqQueueRefusesJobs
        expr: sum by (job, tenant, queue) (increase(shoalmq_queue_refused_total[5m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "The queue {{ $labels.queue }} of the tenant {{ $labels.tenant }} is full, and refuses jobs."
          description: Start more workers, or give the queue more room.
      - alert: ShoalmqArchiveDropsMessages
        expr: sum by (job, instance, tenant) (increase(shoalmq_archive_dropped_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "The archive of {{ $labels.instance }} drops messages of the tenant {{ $labels.tenant }}."
          description: '"shoalmq archive list" names the gaps and their reasons, and "shoalmq status" a remedy.'
      - alert: ShoalmqDevicesOverdue
        expr: max by (job, tenant, prefix) (shoalmq_devices_overdue) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} devices of the tenant {{ $labels.tenant }} with the prefix '{{ $labels.prefix }}' are overdue."
          description: Run "shoalmq clients list --overdue" to see them, and "shoalmq clients forget" for those that you have retired.
      - alert: ShoalmqBackupOverdue
        # Without backup.ageSecondsMax, a cluster that has ever had a backup is expected to get one each night.
        expr: max by (job) (shoalmq_backup_overdue) == 1 or (min by (job) (shoalmq_backup_age_seconds) > 26 * 3600 unless on (job) shoalmq_backup_overdue)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The cluster has no recent backup.
          description: Run "shoalmq backup", and read the log of the timer or the job that should have run it.
      - alert: ShoalmqDeadLetters
        expr: max by (job, tenant, source) (shoalmq_dead_letters_messages) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.source }} of the tenant {{ $labels.tenant }} has dead letters."
          description: Read their reasons in the dashboard or with "shoalmq dead-letters", repair the cause, and send them again.
      - alert: ShoalmqDeadLettersFull
        expr: max by (job, tenant, source) (shoalmq_dead_letters_full) == 1
        labels: { severity: critical }
        annotations:
          summary: "The dead letters of {{ $labels.source }} of the tenant {{ $labels.tenant }} are running out of space."
          description: Send them again, delete them, or enlarge the disk. Raise limits.deadLetterBytesMax if it is set.
