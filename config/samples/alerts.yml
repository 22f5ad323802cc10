# Prometheus alert rules for a Heliograph cluster and its mirrors. Name this file under
# `rule_files`, and scrape every node of a cluster in one job. See `heliograph guide metrics`.
#
# Fit the thresholds to how much you can afford to lose in a failover. Alert on `up == 0` as well:
# a broker that is down reports nothing. `promtool test rules alerts_test.yml` tests the rules.
groups:
  - name: heliograph-mirrors
    rules:
      # Without a quorum, no broker reports a verdict, and the cluster could not fail over either.
      - alert: MirrorNotReady
        expr: >-
          max by (job, mirror) (heliograph_mirror_state{state="not-ready"})
          or (count by (job, mirror) (heliograph_mirror_source_up)
          unless on (job, mirror) heliograph_mirror_state)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} is NOT READY for a failover"
          description: "'heliograph standby status' says why, and what to do."

      - alert: MirrorFailedOverAutomatically
        expr: max by (job, mirror) (heliograph_mirror_automatic_failover{state="failed-over"})
        labels: {severity: critical}
        annotations:
          summary: "Mirror {{ $labels.mirror }} has failed over by itself"
          description: "Keep applications away from Kafka, and see 'heliograph standby status'."

      - alert: MirrorAutomaticFailoverRefused
        expr: max by (job, mirror) (heliograph_mirror_automatic_failover{state="refused"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Mirror {{ $labels.mirror }} has lost its source, and needs your decision"
          description: "Writes are waiting. If Kafka is lost, run 'heliograph standby failover'."

      - alert: MirrorAutomaticFailoverNotArmed
        expr: >-
          max by (job, mirror) (heliograph_mirror_automatic_failover{state=~"not-armed|disarmed"})
          unless on (job, mirror) heliograph_mirror_state{state=~"failed-over|failing-back"}
        for: 60m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} would not fail over by itself"
          description: "'heliograph standby status' says why."

      - alert: MirrorSourceStillInUse
        expr: max by (job, mirror) (heliograph_mirror_source_in_use) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} has failed over, but its source is in use"
          description: "Move the producers here or, after a rehearsal or a push-back, use --start."

      - alert: MirrorSourceDown
        expr: >-
          min by (job, mirror) (heliograph_mirror_source_up) == 0
          unless on (job, mirror) heliograph_mirror_state{state=~"failed-over|failing-back"}
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Mirror {{ $labels.mirror }} cannot reach its source"
          description: "Check the source and the network. If the source is lost, fail over."

      - alert: MirrorPartitionsUnreachable
        expr: sum by (job, mirror) (heliograph_mirror_unreachable_partitions) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Mirror {{ $labels.mirror }} cannot reach the leaders of {{ $value }} partitions"
          description: "The source responds. Check the addresses that its brokers advertise."

      - alert: MirrorPartitionsFailed
        expr: count by (job, mirror, topic) (heliograph_mirror_partition_state{state="FAILED"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Mirror {{ $labels.mirror }} has failed partitions in {{ $labels.topic }}"
          description: "'heliograph kafka-mirrors --describe' says why, and what to do."

      - alert: MirrorPartitionsStuck
        expr: >-
          count by (job, mirror, topic, partition)
          (heliograph_mirror_partition_state{state=~"PREPARING|EPOCH_FENCING|PAUSING|STOPPING"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.topic }}-{{ $labels.partition }} is stuck between two states"
          description: "'heliograph kafka-mirrors --describe' says what it waits for."

      - alert: MirrorLagging
        expr: max by (job, mirror, topic) (heliograph_mirror_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} is behind in {{ $labels.topic }}"
          description: "A failover now would lose records. Check throttles and the network."

      # The lag is missing while the source is silent, so MirrorLagging would not fire.
      - alert: MirrorLagUnknown
        expr: max by (job, mirror, topic) (heliograph_mirror_source_offset_age_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} does not know its lag in {{ $labels.topic }}"
          description: "The source has stopped reporting where the partitions end."

      - alert: MirrorSyncFailing
        expr: >-
          sum by (job, mirror, sync) (increase(heliograph_mirror_sync_errors_total[5m])) > 0
          unless on (job, mirror) heliograph_mirror_state{state=~"failed-over|failing-back"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} keeps failing to sync {{ $labels.sync }}"
          description: "'heliograph kafka-mirrors --describe' shows the last error."

      - alert: MirrorTruncated
        expr: >-
          sum by (job, mirror, topic) (increase(heliograph_mirror_truncated_records_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} has removed records from {{ $labels.topic }}"
          description: "The source does not have them. Outside a failback, it has lost records."

      # A mirror that is gone has no metrics, so no other rule would fire.
      - alert: MirrorDisappeared
        expr: >-
          group by (job, mirror) (last_over_time(heliograph_mirror_source_up[1d]))
          unless on (job, mirror) heliograph_mirror_source_up
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No broker reports the mirror {{ $labels.mirror }} any more"
          description: "It was deleted, or the cluster is down or empty. This alert lasts a day."

  - name: heliograph-cluster
    rules:
      - alert: PartitionsOffline
        expr: max by (job) (heliograph_offline_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader"
          description: "'heliograph kafka-topics --describe --unavailable-partitions' names them."

      # Only the active controller reports offline partitions.
      - alert: NoActiveController
        expr: max by (job) (heliograph_active_controller) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no active controller"
          description: "Start a majority of the controllers, and check that they are scraped."

      - alert: PartitionsUnderReplicated
        expr: sum by (job) (heliograph_under_replicated_partitions) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions have a replica that is not in sync"
          description: "A broker is down, slow or still copying. Do not stop another one."

      - alert: PartitionsUnderMinIsr
        expr: sum by (job) (heliograph_under_min_isr_partitions) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions refuse writes with acks=all"
          description: "Too few of their replicas are in sync. Start the brokers that are down."

      - alert: MemoryNearLimit
        expr: process_resident_memory_bytes / heliograph_memory_limit_bytes > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 90% of its memory limit"
          description: "Raise the limit, or add brokers."

      # Other programs have metrics of these names too.
      - alert: FileDescriptorsNearLimit
        expr: process_open_fds / process_max_fds > 0.9 and heliograph_active_controller
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 90% of its file descriptors"
          description: "Raise the limit on open files, or look for clients that leak connections."

  - name: heliograph-disks
    rules:
      - alert: DiskFilling
        expr: >-
          heliograph_disk_free_bytes / heliograph_disk_size_bytes < 0.1
          or (heliograph_disk_free_bytes / heliograph_disk_size_bytes < 0.4
          and predict_linear(heliograph_disk_free_bytes[6h], 24 * 3600) < 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is 90% full, or will fill up within a day"
          description: "Enlarge the disk, or shorten the retention of large topics."

      # Retention frees some space now and then, which should not end the alert.
      - alert: DiskFull
        expr: max_over_time(heliograph_disk_full[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full, and takes no new records"
          description: "Enlarge the disk, or delete records. Writes resume without a restart."

      # A start may set files aside before its first scrape, which increase() would miss.
      - alert: DiskDamagedRecords
        expr: >-
          increase(heliograph_damaged_files_total[1h]) > 0
          or (heliograph_damaged_files_total > 0 unless heliograph_damaged_files_total offset 1h)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has set damaged files aside"
          description: "It copies their records from another replica, if it can. Check its disk."

      - alert: CommittedRecordsTruncated
        expr: >-
          increase(heliograph_set_aside_records_total[1h]) > 0
          or (heliograph_set_aside_records_total > 0
          unless heliograph_set_aside_records_total offset 1h)
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has truncated records that were committed"
          description: "A leader lacked them. The last copy may be in its *.truncated.log files."

      - alert: InternalTopicLacksReplicas
        expr: max by (job, topic) (heliograph_internal_partitions_lacking_replicas) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.topic }} has too few replicas in {{ $value }} partitions"
          description: "The cluster has grown since it was created. Run 'heliograph rebalance'."

      - alert: ReplicaStaysDamaged
        expr: heliograph_damaged_partitions > 0
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} damaged replicas"
          description: "Bring a healthy replica in sync, or restore the files that its log names."
