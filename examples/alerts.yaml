# Alert rules for Prometheus. docs/operate/monitoring.md has the scrape configuration, which sets the label "muster".
# `make generate` writes the annotations from docs/on-call/alerts.md.
groups:
  - name: muster servers
    rules:
      - alert: MusterNoLeader
        expr: sum by (job) (muster_store_leader) != 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no leader, and accepts no changes."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musternoleader
      # A server that is down exports nothing, so no other rule sees it.
      - alert: MusterServerDown
        expr: count by (job) (muster_store_voters) < max by (job) (muster_store_voters + muster_store_non_voters)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus misses a server."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterserverdown
      # A job is of servers if its targets say so, or if it had one within a day. Without such a job, no server is scraped at all.
      - alert: MusterClusterDown
        expr: >-
          (group by (job) (up{muster="server"} or last_over_time(muster_store_voters[1d]))
          or on () absent(muster_store_voters or muster_group_revision))
          unless on (job) muster_store_voters
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus reaches no server, so most other alerts are silent."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterclusterdown
      - alert: MusterServerNotReady
        expr: muster_store_ready == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A server is behind, or has not reached the leader."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterservernotready
      - alert: MusterLeadershipWanders
        expr: changes(muster_store_term[10m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "The leader changes often."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterleadershipwanders
      - alert: MusterLeaderNotHeard
        expr: muster_store_last_contact_seconds > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A follower receives no heartbeats."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterleadernotheard
      # A server that runs reaches at least itself, so one that is down is left to MusterServerDown.
      - alert: MusterServersCannotConnect
        expr: muster_store_peer_reachable == 0 and on (job, peer) muster_store_peer_reachable == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A server cannot connect to another that runs, so the cluster may tolerate fewer failures."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterserverscannotconnect
      - alert: MusterServerBehind
        expr: max by (job) (muster_store_commit_index) - on (job) group_right () muster_store_applied_index > 100
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A server does not apply committed entries."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterserverbehind
      - alert: MusterStateDiffers
        expr: muster_store_diverged == 1 or increase(muster_store_state_mismatches_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A server's state differs from the others'."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterstatediffers
      # A new server's first minutes, in which it copies the state, predict nothing.
      - alert: MusterDiskFull
        expr: muster_store_disk_full == 1 or (predict_linear(muster_store_free_bytes[6h], 86400) < 0 and muster_store_free_bytes offset 1h)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A server's disk is low, or will be within a day."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterdiskfull
      - alert: MusterServerWithoutVote
        expr: muster_store_non_voters > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A new server is not keeping up, or never completed its join."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterserverwithoutvote
      - alert: MusterServerMissing
        expr: muster_store_voters < max_over_time(muster_store_voters[1d]) or muster_store_voters % 2 == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "There are fewer voters than yesterday, or an even number."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterservermissing
      - alert: MusterStateReplaced
        expr: changes(muster_store_epoch[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The cluster was restored or recovered, or the leader replaced a differing state."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterstatereplaced
      - alert: MusterVersionsDiffer
        expr: count by (job) (count by (job, version) (muster_build_info)) > 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The processes of a job run different versions."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterversionsdiffer
      - alert: MusterBackupOld
        expr: time() - muster_backup_last_timestamp_seconds > 2 * muster_backup_interval_seconds
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The newest backup is older than twice the interval, or the store cannot be listed."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterbackupold

  # Warning times scale with lifetimes. Certificates may live shorter than the scrape interval,
  # so they are compared with the time of the scrape.
  - name: muster expiry
    rules:
      - alert: MusterCertificateRunsOut
        expr: muster_certificate_warning_timestamp_seconds < timestamp(muster_certificate_warning_timestamp_seconds)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A process's certificate expires soon."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#mustercertificaterunsout
      - alert: MusterCAExpires
        expr: max by (job, port) (muster_ca_warning_timestamp_seconds) < time()
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A trusted CA expires soon."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#mustercaexpires
      - alert: MusterFleetCertificateExpires
        expr: >-
          max by (job, group, role, state) (muster_fleet_certificate_warning_timestamp_seconds
          < timestamp(muster_fleet_certificate_warning_timestamp_seconds))
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A data plane or relay has not renewed its certificate."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterfleetcertificateexpires
      - alert: MusterStoredCertificateExpires
        expr: max by (job, group, kind, id) (muster_stored_certificate_warning_timestamp_seconds) < time()
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "An object's certificate expires soon."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterstoredcertificateexpires
      # The sum keeps the hour running when a pending name begins to fail.
      - alert: MusterAcmeNameFailing
        expr: max by (job, group, issuer) (sum without (state) (muster_acme_names{state=~"pending|failing"})) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A name has not got its certificate or renewal for an hour."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musteracmenamefailing
      - alert: MusterAcmeNameExpired
        expr: max by (job, group, issuer) (muster_acme_names{state="expired"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A name's automatic certificate has expired, and clients refuse it."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musteracmenameexpired
      # Keys and tokens that last four days or less are meant to expire.
      - alert: MusterAPIKeyExpires
        expr: >-
          max by (job, name) (muster_api_key_warning_timestamp_seconds < time()
          and muster_api_key_expiry_timestamp_seconds - muster_api_key_warning_timestamp_seconds > 86400)
        labels: {severity: warning}
        annotations:
          summary: "An API key expires soon."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterapikeyexpires
      - alert: MusterJoinTokenExpires
        expr: >-
          max by (job, group, role) (muster_join_token_warning_timestamp_seconds < time()
          and muster_join_token_expiry_timestamp_seconds - muster_join_token_warning_timestamp_seconds > 86400)
        labels: {severity: info}
        annotations:
          summary: "A group's last join token expires soon."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterjointokenexpires

  # Every server exports the whole fleet, but one that is cut off takes the others' data planes and relays for lost.
  # topk selects the leader, or one server while there is none.
  - name: muster data planes
    rules:
      - alert: MusterGroupDown
        expr: >-
          max by (job, group) (muster_fleet_data_planes{state=~"offline|rejected"}) > 0
          unless on (job, group) muster_fleet_data_planes{state=~"synced|stale|nacked"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A group has lost data planes, and none is connected."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#mustergroupdown
      - alert: MusterGroupBelowMinimum
        expr: >-
          max by (job, group) (sum without (state) (muster_fleet_data_planes{state=~"synced|stale|nacked"}))
          < max by (job, group) (muster_fleet_min_data_planes)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A group has fewer connected data planes than its --min-data-planes."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#mustergroupbelowminimum
      - alert: MusterChangeRefused
        expr: max by (job, group, state) (muster_data_planes{state="nacked"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "A data plane rejected an object."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterchangerefused
      - alert: MusterRolloutReverted
        expr: time() - max by (job, group) (muster_rollout_changed_timestamp_seconds{state="reverted"}) < 3600
        labels: {severity: warning}
        annotations:
          summary: "A rollout reverted itself within the last hour."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterrolloutreverted
      - alert: MusterRolloutStalled
        expr: time() - max by (job, group) (muster_rollout_changed_timestamp_seconds{state=~"running|paused"}) > 86400
        labels: {severity: warning}
        annotations:
          summary: "A rollout has been at one step for a day, and locks its objects."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterrolloutstalled
      - alert: MusterDataPlanesStale
        expr: max by (job, group, state) (muster_data_planes{state="stale"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A data plane lags, does not respond or is ahead."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterdataplanesstale
      - alert: MusterDataPlanesOffline
        expr: >-
          max by (job, group, state) (muster_fleet_data_planes{state="offline"}
          and on (job, instance) topk by (job) (1, muster_store_leader)) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Data planes are lost: they crashed, or the network failed."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterdataplanesoffline
      - alert: MusterDataPlanesRejected
        expr: max by (job, group, state) (muster_data_planes{state="rejected"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Known data planes are refused."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterdataplanesrejected
      - alert: MusterDataPlanesOverloaded
        expr: sum by (job, group, kind) (muster_data_planes_with_failing_dependency{kind=~"envoy|gateway"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Envoys or gateways have shed load for two minutes."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterdataplanesoverloaded
      # The rules on agents, Envoys and gateways are silent without their metrics.
      - alert: MusterDataPlaneNotScraped
        expr: up{muster=~"agent|envoy|gateway"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape a data plane, so its own alerts and request metrics are missing."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterdataplanenotscraped
      - alert: MusterNotPublished
        expr: muster_compile_faults > 0 or increase(muster_publish_failures_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A stored object cannot be compiled."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musternotpublished
      - alert: MusterDataPlanesTurnedAway
        expr: increase(muster_xds_limit_refusals_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The xDS port rejects data planes."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterdataplanesturnedaway
      - alert: MusterConnectionsBreak
        expr: increase(muster_xds_connections_ended_total{reason=~"dead_peer|violation"}[10m]) > 10
        labels: {severity: warning}
        annotations:
          summary: "The network drops xDS connections, or a client misbehaves."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterconnectionsbreak

  - name: muster dependencies
    rules:
      # Every server exports what all data planes report.
      - alert: MusterUpstreamDown
        expr: max by (job, group, upstream) (muster_upstream_unhealthy_data_planes{state="down"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "An upstream has no healthy node, or all recent connections to it failed."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterupstreamdown
      - alert: MusterUpstreamDegraded
        expr: max by (job, group, upstream) (muster_upstream_unhealthy_data_planes{state="degraded"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Some nodes of an upstream have been down for 10 minutes."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterupstreamdegraded
      # From servers, agents and embedded gateways.
      - alert: MusterDependencyFailing
        expr: max by (job, group, kind, address) (muster_dependency_failing{kind!="secret"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "An external service fails for a server, agent or gateway."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterdependencyfailing
      # From servers, so it needs no scrape job for the data planes.
      - alert: MusterDataPlaneDependencyFailing
        expr: sum by (job, group, kind) (muster_data_planes_with_failing_dependency{kind!~"envoy|gateway"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Data planes report that an external service fails."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterdataplanedependencyfailing
      - alert: MusterSecretUnusable
        expr: max by (job, group, address) (muster_dependency_failing{kind="secret"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A secret was deleted, or its new value is invalid."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#mustersecretunusable

  # From the ops ports of embedded gateways.
  - name: muster gateways
    rules:
      - alert: MusterGatewayNotReady
        expr: muster_gateway_ready == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A gateway has no configuration or listener."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#mustergatewaynotready
      - alert: MusterGatewayCutOff
        expr: muster_gateway_connected == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A gateway reaches no server or relay, and serves its last configuration."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#mustergatewaycutoff
      # A counter, so that it also sees a burst between two scrapes.
      - alert: MusterGatewayShedsLoad
        expr: increase(muster_gateway_shed_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A gateway has reached a limit within five minutes."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#mustergatewayshedsload
      - alert: MusterGatewayNearLimit
        expr: >-
          sum without (listener) (muster_gateway_connections) / (muster_gateway_max_connections > 0) > 0.8
          or muster_gateway_memory_bytes / (muster_gateway_max_memory_bytes > 0) > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A gateway uses over 80% of its connections or memory."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#mustergatewaynearlimit
      - alert: MusterGatewayErrors
        expr: >-
          sum without (listener, class) (rate(muster_gateway_responses_total{class="5xx"}[5m]))
          / (sum without (listener, class) (rate(muster_gateway_responses_total[5m])) > 1) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Over 5% of a gateway's responses are 5xx, at more than one request a second."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#mustergatewayerrors

  # Servers export muster_fleet_*; the other metrics are of agents, and of relays that are scraped.
  - name: muster relays
    rules:
      - alert: MusterRelayOffline
        expr: >-
          max by (job, relay, state) (muster_fleet_relays{state=~"offline|rejected"}
          and on (job, instance) topk by (job) (1, muster_store_leader)) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A relay is lost, or is rejected when it connects."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterrelayoffline
      - alert: MusterRelayCutOff
        expr: muster_relay_upstream_attended == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A relay or agent reaches no server, so it gets no changes."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterrelaycutoff
      - alert: MusterRelayBehind
        expr: muster_relay_behind == 1 or max by (job, relay) (muster_fleet_relays{state="behind"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A relay or agent cannot apply a revision."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterrelaybehind
      - alert: MusterRelayDiskFails
        expr: >-
          increase(muster_relay_disk_write_failures_total[10m]) > 0 or muster_relay_disk_behind == 1
          or max by (job, relay) (muster_fleet_relays_with_failing_disk) > 0
        labels: {severity: warning}
        annotations:
          summary: "A relay or agent cannot write to its disk, and serves from memory."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterrelaydiskfails
      - alert: MusterFallbackStoreFails
        expr: increase(muster_relay_fallback_store_writes_total{result="failed"}[30m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A relay cannot write its bucket, so a new site may not start."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterfallbackstorefails
      - alert: MusterEnvoyKeepsExiting
        expr: increase(muster_agent_envoy_exits_total[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "An Envoy exited more than twice in 15 minutes."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterenvoykeepsexiting
      - alert: MusterEnvoyLogsStall
        expr: envoy_filesystem_write_total_buffered > 8 * 1024 * 1024
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "An Envoy holds logs that it cannot write, and will refuse requests when they fill its heap."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterenvoylogsstall
      - alert: MusterEnvoyUpgradeFailed
        expr: muster_agent_envoy_upgrade_failed == 1
        labels: {severity: warning}
        annotations:
          summary: "An agent runs the previous Envoy binary."
          runbook_url: https://github.com/musterhq/muster/blob/main/docs/on-call/alerts.md#musterenvoyupgradefailed
