# Alert rules for Prometheus. roost sends most of these alerts itself (roost alert --help); without a leader it cannot, so keep at least the first two.
groups:
  - name: roost
    rules:
      - alert: RoostNoLeader
        expr: absent(roost_leader == 1)
        for: 1m
        labels: { severity: error }
        annotations:
          summary: No node leads the cluster, or Prometheus reaches none
          description: Nothing can be changed, and VMs under HA stop soon. Start the nodes that vote again; `roost cluster show --stale` says which are silent.
      - alert: RoostNodeNotScraped
        expr: up{job="roost"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} gives no metrics"
      - alert: RoostNodeDown
        expr: roost_cluster_node_up == 0
        for: 2m
        labels: { severity: error }
        annotations:
          summary: The leader does not hear {{ $labels.node }}
          description: "`roost ha show` says what happens to its VMs."
      - alert: RoostQuorumAtRisk
        expr: roost_cluster_voters_up < roost_cluster_voters and roost_cluster_voters_up <= floor(roost_cluster_voters / 2) + 1
        for: 2m
        labels: { severity: error }
        annotations:
          summary: If one more node that votes fails, the cluster has no quorum
      - alert: RoostAlerts
        expr: roost_cluster_alerts{severity="error"} > 0
        for: 1m
        labels: { severity: error }
        annotations:
          summary: "{{ $value }} × {{ $labels.code }}"
          description: "`roost alert` says what is wrong, and what to do."
      - alert: RoostPoolFull
        expr: roost_pool_free_bytes / roost_pool_size_bytes < 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Pool {{ $labels.pool }} has {{ $value | humanizePercentage }} of its space left on {{ $labels.instance }}
      - alert: RoostFsyncSlow
        expr: histogram_quantile(0.99, rate(roost_raft_fsync_duration_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Syncing the Raft log on {{ $labels.instance }} takes {{ $value | humanizeDuration }} (99th percentile)
          description: Move the data directory to a faster disk, or to one that VMs do not use.
      - alert: RoostNodeMemoryFull
        expr: roost_node_memory_used_bytes / roost_node_memory_size_bytes > 0.95
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has almost no memory left"
      - alert: RoostCertificateEnds
        expr: roost_node_certificate_expires_timestamp_seconds - time() < 7 * 86400
        for: 1h
        labels: { severity: error }
        annotations:
          summary: The certificate of {{ $labels.instance }} ends in {{ $value | humanizeDuration }} and was not renewed
      - alert: RoostStateBackupOld
        expr: time() - roost_state_backup_timestamp_seconds > 2 * 86400
        labels: { severity: error }
        annotations:
          summary: The newest state backup is {{ $value | humanizeDuration }} old
