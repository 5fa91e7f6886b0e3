# Alert rules for Prometheus. What each means, and what to do, is in
# docs/troubleshooting.md, "Alerts". Give each cluster a scrape job of its own.
groups:
  - name: muster servers
    rules:
      - alert: MusterNoLeader
        expr: sum by (job) (muster_store_leader) != 1
        for: 30s
        labels: {severity: critical}
      - alert: MusterServerNotReady
        expr: muster_store_ready == 0
        for: 1m
        labels: {severity: critical}
      - alert: MusterLeadershipWanders
        expr: changes(muster_store_term[10m]) > 3
        labels: {severity: warning}
      - alert: MusterLeaderNotHeard
        expr: muster_store_last_contact_seconds > 1
        for: 1m
        labels: {severity: warning}
      - alert: MusterServerBehind
        expr: max by (job) (muster_store_commit_index) - on (job) group_right () muster_store_applied_index > 100
        for: 5m
        labels: {severity: warning}
      - alert: MusterDiskFull
        expr: muster_store_disk_full == 1 or predict_linear(muster_store_free_bytes[6h], 86400) < 0
        for: 5m
        labels: {severity: critical}
      - alert: MusterCertificateRunsOut
        expr: muster_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        labels: {severity: critical}
      - alert: MusterServerWithoutVote
        expr: muster_store_non_voters > 0
        for: 10m
        labels: {severity: warning}
      - alert: MusterServerMissing
        expr: muster_store_voters < max_over_time(muster_store_voters[1d]) or muster_store_voters % 2 == 0
        for: 1h
        labels: {severity: warning}
      - alert: MusterStateReplaced
        expr: changes(muster_store_epoch[10m]) > 0
        labels: {severity: warning}
      - alert: MusterVersionsDiffer
        expr: count by (job) (count by (job, version) (muster_build_info)) > 1
        for: 1h
        labels: {severity: warning}

  - name: muster data planes
    rules:
      - alert: MusterChangeRefused
        expr: muster_data_planes{state="nacked"} > 0
        labels: {severity: warning}
      - alert: MusterDataPlanesStale
        expr: muster_data_planes{state="stale"} > 0
        for: 5m
        labels: {severity: warning}
      - alert: MusterDataPlanesOffline
        expr: delta(muster_data_planes{state="offline"}[10m]) > 0
        for: 5m
        labels: {severity: warning}
      - alert: MusterNotPublished
        expr: muster_compile_faults > 0 or increase(muster_publish_failures_total[10m]) > 0
        labels: {severity: critical}
      - alert: MusterDataPlanesTurnedAway
        expr: increase(muster_xds_limit_refusals_total[10m]) > 0
        labels: {severity: warning}
      - alert: MusterConnectionsBreak
        expr: increase(muster_xds_connections_ended_total{reason=~"dead_peer|violation"}[10m]) > 10
        labels: {severity: warning}

  - name: muster relays
    rules:
      - alert: MusterRelayCutOff
        expr: muster_relay_upstream_attended == 0
        for: 1m
        labels: {severity: warning}
      - alert: MusterRelayDiskFails
        expr: increase(muster_relay_disk_write_failures_total[10m]) > 0
        labels: {severity: warning}
      - alert: MusterFallbackStoreFails
        expr: increase(muster_relay_fallback_store_writes_total{result="failed"}[30m]) > 0
        labels: {severity: warning}
