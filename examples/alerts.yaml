# Alert rules for Prometheus. What each means, and what to do, is in
# docs/on-call/alerts.md. Give each cluster a scrape job of its own.
groups:
  - name: muster servers
    rules:
      - alert: MusterNoLeader
        expr: sum by (job) (muster_store_leader) != 1
        for: 30s
        labels: {severity: critical}
      # A server that is down exports nothing, so no other rule sees it.
      - alert: MusterServerDown
        expr: count by (job) (muster_store_voters) < max by (job) (muster_store_voters + muster_store_non_voters)
        for: 2m
        labels: {severity: warning}
      - alert: MusterClusterDown
        expr: count by (job) (last_over_time(muster_store_voters[1d])) unless count by (job) (muster_store_voters)
        for: 1m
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
      - alert: MusterStateDiffers
        expr: muster_store_diverged == 1 or increase(muster_store_state_mismatches_total[15m]) > 0
        labels: {severity: critical}
      # A new server's first minutes, in which it copies the state, predict nothing.
      - alert: MusterDiskFull
        expr: muster_store_disk_full == 1 or (predict_linear(muster_store_free_bytes[6h], 86400) < 0 and muster_store_free_bytes offset 1h)
        for: 5m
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
      - alert: MusterBackupOld
        expr: time() - muster_backup_last_timestamp_seconds > 2 * muster_backup_interval_seconds
        for: 5m
        labels: {severity: critical}

  # Warning times scale with lifetimes. Certificates may live shorter than the scrape interval,
  # so they are compared with the time of the scrape.
  - name: muster expiry
    rules:
      - alert: MusterCertificateRunsOut
        expr: muster_certificate_warning_timestamp_seconds < timestamp(muster_certificate_warning_timestamp_seconds)
        for: 2m
        labels: {severity: critical}
      - alert: MusterCAExpires
        expr: max by (job, port) (muster_ca_warning_timestamp_seconds) < time()
        for: 2m
        labels: {severity: critical}
      - alert: MusterFleetCertificateExpires
        expr: >-
          max by (job, group, role, state) (muster_fleet_certificate_warning_timestamp_seconds
          < timestamp(muster_fleet_certificate_warning_timestamp_seconds))
        for: 2m
        labels: {severity: warning}
      - alert: MusterStoredCertificateExpires
        expr: max by (job, group, kind, id) (muster_stored_certificate_warning_timestamp_seconds) < time()
        for: 2m
        labels: {severity: critical}
      # Keys and tokens that last four days or less are meant to expire.
      - alert: MusterAPIKeyExpires
        expr: >-
          max by (job, name) (muster_api_key_warning_timestamp_seconds < time()
          and muster_api_key_expiry_timestamp_seconds - muster_api_key_warning_timestamp_seconds > 86400)
        labels: {severity: warning}
      - alert: MusterJoinTokenExpires
        expr: >-
          max by (job, group, role) (muster_join_token_warning_timestamp_seconds < time()
          and muster_join_token_expiry_timestamp_seconds - muster_join_token_warning_timestamp_seconds > 86400)
        labels: {severity: info}

  - name: muster data planes
    rules:
      - alert: MusterChangeRefused
        expr: muster_data_planes{state="nacked"} > 0
        labels: {severity: warning}
      - alert: MusterRolloutReverted
        expr: time() - max by (job, group) (muster_rollout_changed_timestamp_seconds{state="reverted"}) < 3600
        labels: {severity: warning}
      - alert: MusterRolloutStalled
        expr: time() - max by (job, group) (muster_rollout_changed_timestamp_seconds{state=~"running|paused"}) > 86400
        labels: {severity: warning}
      - alert: MusterDataPlanesStale
        expr: muster_data_planes{state="stale"} > 0
        for: 5m
        labels: {severity: warning}
      - alert: MusterDataPlanesOffline
        expr: delta(muster_data_planes{state="offline"}[10m]) > 0
        for: 5m
        labels: {severity: warning}
      - alert: MusterDataPlanesRejected
        expr: muster_data_planes{state="rejected"} > 0
        for: 1m
        labels: {severity: warning}
      - alert: MusterDataPlanesOverloaded
        expr: sum by (job, group, kind) (muster_data_planes_with_failing_dependency{kind=~"envoy|gateway"}) > 0
        for: 2m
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

  - name: muster dependencies
    rules:
      # Every server exports what all data planes report.
      - alert: MusterUpstreamDown
        expr: max by (job, group, upstream) (muster_upstream_unhealthy_data_planes{state="down"}) > 0
        for: 1m
        labels: {severity: critical}
      - alert: MusterUpstreamDegraded
        expr: max by (job, group, upstream) (muster_upstream_unhealthy_data_planes{state="degraded"}) > 0
        for: 10m
        labels: {severity: warning}
      # From servers, agents and embedded gateways.
      - alert: MusterDependencyFailing
        expr: max by (job, group, kind, address) (muster_dependency_failing{kind!="secret"}) > 0
        for: 2m
        labels: {severity: warning}
      # From servers, so it needs no scrape job for the data planes.
      - alert: MusterDataPlaneDependencyFailing
        expr: sum by (job, group, kind) (muster_data_planes_with_failing_dependency{kind!~"envoy|gateway"}) > 0
        for: 2m
        labels: {severity: warning}
      - alert: MusterSecretUnusable
        expr: max by (job, group, address) (muster_dependency_failing{kind="secret"}) > 0
        for: 1m
        labels: {severity: critical}

  # From the ops ports of embedded gateways.
  - name: muster gateways
    rules:
      - alert: MusterGatewayNotReady
        expr: muster_gateway_ready == 0
        for: 5m
        labels: {severity: critical}
      - alert: MusterGatewayCutOff
        expr: muster_gateway_connected == 0
        for: 5m
        labels: {severity: warning}
      # A counter, so that it also sees a burst between two scrapes.
      - alert: MusterGatewayShedsLoad
        expr: increase(muster_gateway_shed_total[5m]) > 0
        labels: {severity: warning}
      - alert: MusterGatewayNearLimit
        expr: >-
          sum without (listener) (muster_gateway_connections) / (muster_gateway_max_connections > 0) > 0.8
          or muster_gateway_memory_bytes / (muster_gateway_max_memory_bytes > 0) > 0.8
        for: 10m
        labels: {severity: warning}
      - alert: MusterGatewayErrors
        expr: >-
          sum without (listener, class) (rate(muster_gateway_responses_total{class="5xx"}[5m]))
          / (sum without (listener, class) (rate(muster_gateway_responses_total[5m])) > 1) > 0.05
        for: 5m
        labels: {severity: warning}

  - name: muster relays
    rules:
      - alert: MusterRelayCutOff
        expr: muster_relay_upstream_attended == 0
        for: 1m
        labels: {severity: warning}
      - alert: MusterRelayBehind
        expr: muster_relay_behind == 1
        for: 1m
        labels: {severity: warning}
      - alert: MusterRelayDiskFails
        expr: increase(muster_relay_disk_write_failures_total[10m]) > 0 or muster_relay_disk_behind == 1
        labels: {severity: warning}
      - alert: MusterFallbackStoreFails
        expr: increase(muster_relay_fallback_store_writes_total{result="failed"}[30m]) > 0
        labels: {severity: warning}
      - alert: MusterEnvoyKeepsExiting
        expr: increase(muster_agent_envoy_exits_total[15m]) > 2
        labels: {severity: warning}
      - alert: MusterEnvoyUpgradeFailed
        expr: muster_agent_envoy_upgrade_failed == 1
        labels: {severity: warning}
