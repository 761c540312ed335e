# Alerts for trine clusters. docs/monitoring.md says how to use this file.
#
# The rules expect a scrape every 5 s, and one job for each cluster, whose name begins with `trine`.
groups:
  - name: trine-cluster
    interval: 5s
    rules:
      - alert: TrineNotWritable
        expr: max by (cluster) (trine_writable) == 0 unless max by (cluster) (trine_following) == 1
        for: 10s
        labels: { severity: critical }
        annotations:
          runbook: /usr/share/doc/trine/docs/alarms.md#no-primary
          summary: "{{ $labels.cluster }}: commits do not succeed"
          description: >-
            The cluster has no open primary, or its commits wait for standbys. Run `trine status`: it names
            the nodes that are missing. Start their machines or their agents.

      - alert: TrineNoMajority
        expr: max by (cluster) (trine_consensus_has_leader) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          runbook: /usr/share/doc/trine/docs/alarms.md#no-majority
          summary: "{{ $labels.cluster }}: no majority of the nodes is connected"
          description: >-
            No node can lead. Bring the missing nodes back, or repair the network between the nodes. If the
            nodes are gone for good, read "Two nodes are lost" in docs/emergencies.md.

      - alert: TrineNotScraped
        expr: max by (job) (up{job=~"trine.*"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          runbook: /usr/share/doc/trine/docs/alarms.md#agent-unreachable
          summary: "{{ $labels.job }}: no node answers Prometheus"
          description: >-
            All nodes are down, or Prometheus can't reach them. Run `trine status`. If the cluster is healthy,
            look at the page "Targets" of Prometheus: it shows the error of each node.

      - alert: TrineTooFewStandbys
        expr: |
          sum by (cluster) (trine_sync_member * trine_streaming) < max by (cluster) (trine_sync_acks_required)
          and max by (cluster) (trine_writable) == 0 unless max by (cluster) (trine_following) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          runbook: /usr/share/doc/trine/docs/alarms.md#too-few-standbys
          summary: "{{ $labels.cluster }}: commits wait, because only {{ $value }} standbys receive the log"
          description: >-
            The sync rule needs more standbys. Bring a standby back: `trine status` shows what each node
            lacks.

      - alert: TrineCopyMissing
        expr: |
          sum by (cluster) (trine_primary + trine_streaming) < max by (cluster) (trine_nodes)
          unless max by (cluster) (trine_following) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook: /usr/share/doc/trine/docs/alarms.md#standby-lost
          summary: "{{ $labels.cluster }}: only {{ $value }} nodes have a current copy of the data"
          description: >-
            A node is down, does not receive the log, or can't be reached by Prometheus. The loss of a further
            node may stop the cluster. `trine status` names the node and its problem.

      - alert: TrineRepeatedFailovers
        expr: |
          max by (cluster) (
            sum by (cluster, node) (increase(trine_failovers_total{kind!="switchover"}[1h]))
          ) > 2.5
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.cluster }}: {{ $value | printf \"%.0f\" }} failovers within an hour"
          description: >-
            Something makes one primary after the other fail. `trine events` says why each epoch began. Look
            for a busy machine, a slow disk, or an unreliable network.

      - alert: TrineLag
        expr: |
          max by (cluster, node) (trine_replication_lag_seconds) > 60
          or max by (cluster, node) (trine_source_lag_seconds) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook: /usr/share/doc/trine/docs/alarms.md#lag
          summary: "{{ $labels.cluster }}: readers on {{ $labels.node }} see data that is {{ $value }} s old"
          description: >-
            The standby does not apply the log fast enough. Look for a long query on this node, a paused
            replay, or a slow disk. `trine status` shows the problem if the node knows it.

      - alert: TrineCommitsSlow
        expr: sum by (cluster, node) (quantile_over_time(0.5, trine_commit_seconds[5m])) > 0.25
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.cluster }}: a commit takes {{ $value | humanizeDuration }}"
          description: >-
            `trine_commit_seconds` shows which part is slow. `local`: the disk of {{ $labels.node }} is slow
            or busy. `replication`: the disks of the standbys are slow, or the network is.

      - alert: TrineLeaseMargin
        expr: |
          histogram_quantile(0.01, sum by (cluster, node, le) (rate(trine_lease_left_seconds_bucket[5m])))
          < max by (cluster, node) (trine_lease_seconds) / 4
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} renews its lease almost too late"
          description: >-
            In 1 % of the renewals, less than a quarter of the lease was left. If nothing is left, another
            node takes over. Look for a busy machine or a slow network. `timing.profile` sets the lease
            (docs/settings.md).

      - alert: TrinePaused
        expr: max by (cluster) (trine_paused) == 1
        for: 1d
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.cluster }}: automatic repair has been paused for a day"
          description: >-
            No copy is repaired in the meantime. `trine status` shows the reason. To end the pause, run
            `trine resume`.

      - alert: TrineNotificationsWaiting
        expr: max by (cluster) (trine_notifications_waiting) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          runbook: /usr/share/doc/trine/docs/alarms.md#notifications-waiting
          summary: "{{ $labels.cluster }}: nobody may hear of alarms, because {{ $value }} notifications wait"
          description: >-
            A target has not accepted its notifications. `trine notify test` shows the answer of each target.

      - alert: TrineClockSkew
        expr: |
          max by (cluster) (trine_time_seconds - timestamp(trine_time_seconds))
          - min by (cluster) (trine_time_seconds - timestamp(trine_time_seconds)) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.cluster }}: the clocks of the nodes differ by {{ $value | printf \"%.1f\" }} s"
          description: >-
            No data is at risk. But the times of events and the measured availability are wrong. Check the
            time service of each node, for example with `chronyc tracking` or `timedatectl`.

  - name: trine-node
    interval: 15s
    rules:
      - alert: TrineDiskSpaceLow
        expr: |
          max by (cluster, node, what) (trine_filesystem_free_bytes / trine_filesystem_size_bytes) < 0.15
        for: 5m
        labels: { severity: warning }
        annotations: &disk
          runbook: /usr/share/doc/trine/docs/alarms.md#disk-space
          summary: >-
            {{ $labels.cluster }}: {{ $value | humanizePercentage }} of the disk for {{ $labels.what }} on
            {{ $labels.node }} are free
          description: >-
            Free some space, or make the file system larger. A long transaction or an absent standby can keep
            much log: compare `trine_database_log_bytes` with the size of the data.

      - alert: TrineDiskSpaceCritical
        expr: |
          max by (cluster, node, what) (trine_filesystem_free_bytes / trine_filesystem_size_bytes) < 0.05
        for: 1m
        labels: { severity: critical }
        annotations: *disk

      - alert: TrineDiskFullSoon
        expr: max by (cluster, node, what) (predict_linear(trine_filesystem_free_bytes[1h], 4 * 3600)) < 0
        for: 10m
        labels: { severity: critical }
        annotations:
          runbook: /usr/share/doc/trine/docs/alarms.md#disk-space
          summary: >-
            {{ $labels.cluster }}: the disk for {{ $labels.what }} on {{ $labels.node }} will be full within 4
            hours
          description: >-
            This follows from the last hour. Find out what writes so much, and stop it or make the file system
            larger.

      - alert: TrineCertificateExpires
        expr: min by (cluster, node, which) (trine_certificate_expiry_time_seconds) - time() < 30 * 86400
        labels: { severity: warning }
        annotations: &certificate
          summary: >-
            {{ $labels.cluster }}: a certificate of {{ $labels.node }} is valid for only
            {{ $value | humanizeDuration }}
          description: >-
            The other nodes refuse a node with an expired certificate. Create new certificates with
            `trine cert`, copy them to `tls/`, and restart the agent.

      - alert: TrineCertificateExpiresSoon
        expr: min by (cluster, node, which) (trine_certificate_expiry_time_seconds) - time() < 7 * 86400
        labels: { severity: critical }
        annotations: *certificate

  - name: trine-database
    interval: 15s
    rules:
      - alert: TrineTransactionIdsLow
        expr: max by (cluster) (trine_database_transaction_age_ids) > 300e6
        for: 10m
        labels: { severity: warning }
        annotations: &ids
          summary: "{{ $labels.cluster }}: {{ $value | humanize }} transaction ids are in use"
          description: >-
            PostgreSQL stops all writes before there are 2 billion. Something keeps `vacuum` from freeing old
            ids: an old transaction, a prepared transaction, an unused replication slot, or a disabled
            autovacuum. Remove the cause, then run `vacuum` in the database with the greatest
            `age(datfrozenxid)`.

      - alert: TrineTransactionIdsCritical
        expr: max by (cluster) (trine_database_transaction_age_ids) > 1e9
        for: 1m
        labels: { severity: critical }
        annotations: *ids

      - alert: TrineSlotBehind
        expr: |
          max by (cluster, node, slot) (
            trine_slot_retained_bytes / ignoring (slot) group_left trine_slot_retained_max_bytes
          ) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.cluster }}: the slot {{ $labels.slot }} on {{ $labels.node }} keeps
            {{ $value | humanizePercentage }} of the allowed log
          description: >-
            At 100 % the slot is lost, and its reader needs a new copy. Bring the reader back. If there is no
            reader any more, drop the slot with `pg_drop_replication_slot`. But leave the slots of the nodes
            (`trine_…`) to trine.

      - alert: TrineSessionsHigh
        expr: max by (cluster, node, endpoint) (trine_sessions / trine_sessions_max) > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.cluster }}: {{ $value | humanizePercentage }} of the sessions of the
            {{ $labels.endpoint }} endpoint on {{ $labels.node }} are in use
          description: >-
            At 100 %, new clients are refused. Look for a client that does not close its connections, use a
            connection pool, or set a higher `endpoint.max_connections`.

      - alert: TrineConnectionsHigh
        expr: |
          sum by (cluster, node) (trine_database_connections)
          / max by (cluster, node) (trine_database_connections_max) > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.cluster }}: {{ $value | humanizePercentage }} of the database's connections on
            {{ $labels.node }} are in use
          description: >-
            At 100 %, the database refuses new clients. Look for a client that does not close its connections,
            use a connection pool, or set a higher `max_connections` in `engine.parameters`.

      - alert: TrineOldTransaction
        expr: max by (cluster, node) (trine_database_oldest_transaction_seconds) > 3600
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.cluster }}: a transaction on {{ $labels.node }} has been open for
            {{ $value | humanizeDuration }}
          description: >-
            An old transaction holds locks, keeps deleted rows, and is ended by a failover or switchover. Find
            its session in `pg_stat_activity` or `information_schema.innodb_trx`, and end the session if
            nobody needs it.

      - alert: TrinePendingRestart
        expr: max by (cluster, node) (trine_pending_restart) == 1
        for: 1d
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.cluster }}: settings on {{ $labels.node }} have waited for a restart for a day"
          description: >-
            The settings have `pending_restart` in `pg_settings`. Restart the agents of the standbys one after
            the other, then run `trine switchover`, and restart the agent of the former primary.
