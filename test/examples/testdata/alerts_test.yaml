# Tests for promtool. Each series is healthy for nine minutes; then something goes wrong.
# `make alerts` runs them beside a copy of the rules without annotations.
rule_files: [alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'muster_store_leader', values: 1x9 0x9}
    alert_rule_test:
      - {alertname: MusterNoLeader, eval_time: 9m}
      - {alertname: MusterNoLeader, eval_time: 15m, exp_alerts: [exp_labels: {severity: critical}]}
  - interval: 1m
    input_series:
      - {series: 'muster_store_voters{instance="a"}', values: 2x19 stale}
      - {series: 'muster_store_voters{instance="b"}', values: 2x9 stale}
      - {series: 'muster_store_non_voters{instance="a"}', values: 0x19 stale}
    alert_rule_test:
      - {alertname: MusterServerDown, eval_time: 9m}
      - {alertname: MusterServerDown, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning}]}
      - {alertname: MusterClusterDown, eval_time: 15m}
      - {alertname: MusterClusterDown, eval_time: 25m, exp_alerts: [exp_labels: {severity: critical}]}
  - interval: 1m
    input_series:
      - {series: 'muster_store_ready', values: 1x9 0x9}
    alert_rule_test:
      - {alertname: MusterServerNotReady, eval_time: 9m}
      - {alertname: MusterServerNotReady, eval_time: 15m, exp_alerts: [exp_labels: {severity: critical}]}
  - interval: 1m
    input_series:
      - {series: 'muster_store_term', values: 1x9 2+1x9}
    alert_rule_test:
      - {alertname: MusterLeadershipWanders, eval_time: 9m}
      - {alertname: MusterLeadershipWanders, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning}]}
  - interval: 1m
    input_series:
      - {series: 'muster_store_last_contact_seconds', values: 0x9 2+60x9}
    alert_rule_test:
      - {alertname: MusterLeaderNotHeard, eval_time: 9m}
      - {alertname: MusterLeaderNotHeard, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning}]}
  - interval: 1m
    input_series:
      - {series: 'envoy_filesystem_write_total_buffered', values: 60000x9 9000000+9000000x9 0x9}
    alert_rule_test:
      - {alertname: MusterEnvoyLogsStall, eval_time: 9m}
      - {alertname: MusterEnvoyLogsStall, eval_time: 12m, exp_alerts: [exp_labels: {severity: warning}]}
      - {alertname: MusterEnvoyLogsStall, eval_time: 21m}
  # b cannot connect to c for ten minutes. d is down for as long, which is no cut.
  - interval: 1m
    input_series:
      - {series: 'muster_store_peer_reachable{instance="b", peer="c"}', values: 1x9 0x9 1x9}
      - {series: 'muster_store_peer_reachable{instance="c", peer="c"}', values: 1x29}
      - {series: 'muster_store_peer_reachable{instance="b", peer="d"}', values: 1x9 0x9 1x9}
      - {series: 'muster_store_peer_reachable{instance="d", peer="d"}', values: 1x9 stale}
      - {series: 'muster_store_peer_reachable{job="other", instance="d", peer="d"}', values: 1x29}
    alert_rule_test:
      - {alertname: MusterServersCannotConnect, eval_time: 9m}
      - {alertname: MusterServersCannotConnect, eval_time: 17m, exp_alerts: [exp_labels: {severity: warning, instance: b, peer: c}]}
      - {alertname: MusterServersCannotConnect, eval_time: 21m}
  - interval: 1m
    input_series:
      - {series: 'muster_store_commit_index', values: 50x9 500x9}
      - {series: 'muster_store_applied_index', values: 50x19}
    alert_rule_test:
      - {alertname: MusterServerBehind, eval_time: 9m}
      - {alertname: MusterServerBehind, eval_time: 18m, exp_alerts: [exp_labels: {severity: warning}]}
  - interval: 1m
    input_series:
      - {series: 'muster_store_state_mismatches_total', values: 0x9 1x9}
    alert_rule_test:
      - {alertname: MusterStateDiffers, eval_time: 9m}
      - {alertname: MusterStateDiffers, eval_time: 15m, exp_alerts: [exp_labels: {severity: critical}]}
  - interval: 1m
    input_series:
      - {series: 'muster_store_free_bytes', values: 1000000x69 900000-90000x9}
      - {series: 'muster_store_free_bytes{instance="new"}', values: _x60 1000000 900000x20}
    alert_rule_test:
      - {alertname: MusterDiskFull, eval_time: 69m}
      - {alertname: MusterDiskFull, eval_time: 78m, exp_alerts: [exp_labels: {severity: critical}]}
  - interval: 1m
    input_series:
      - {series: 'muster_store_non_voters', values: 0x9 1x15}
    alert_rule_test:
      - {alertname: MusterServerWithoutVote, eval_time: 9m}
      - {alertname: MusterServerWithoutVote, eval_time: 22m, exp_alerts: [exp_labels: {severity: warning}]}
  - interval: 1m
    input_series:
      - {series: 'muster_store_voters', values: 5x9 3x70}
    alert_rule_test:
      - {alertname: MusterServerMissing, eval_time: 9m}
      - {alertname: MusterServerMissing, eval_time: 75m, exp_alerts: [exp_labels: {severity: warning}]}
  - interval: 1m
    input_series:
      - {series: 'muster_store_epoch', values: 1x9 2x9}
    alert_rule_test:
      - {alertname: MusterStateReplaced, eval_time: 9m}
      - {alertname: MusterStateReplaced, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning}]}
  - interval: 1m
    input_series:
      - {series: 'muster_build_info{version="1"}', values: 1x80}
      - {series: 'muster_build_info{version="2"}', values: _x10 1x70}
    alert_rule_test:
      - {alertname: MusterVersionsDiffer, eval_time: 9m}
      - {alertname: MusterVersionsDiffer, eval_time: 75m, exp_alerts: [exp_labels: {severity: warning}]}
  - interval: 1m
    input_series:
      - {series: 'muster_backup_last_timestamp_seconds', values: 60x30}
      - {series: 'muster_backup_interval_seconds', values: 300x30}
    alert_rule_test:
      - {alertname: MusterBackupOld, eval_time: 9m}
      - {alertname: MusterBackupOld, eval_time: 20m, exp_alerts: [exp_labels: {severity: critical}]}
  - interval: 1m
    input_series:
      - {series: 'muster_certificate_warning_timestamp_seconds', values: 600x19}
    alert_rule_test:
      - {alertname: MusterCertificateRunsOut, eval_time: 9m}
      - {alertname: MusterCertificateRunsOut, eval_time: 15m, exp_alerts: [exp_labels: {severity: critical}]}
  - interval: 1m
    input_series:
      - {series: 'muster_ca_warning_timestamp_seconds{ca="old"}', values: 1x19}
      - {series: 'muster_ca_warning_timestamp_seconds{ca="new"}', values: 600x19}
    alert_rule_test:
      - {alertname: MusterCAExpires, eval_time: 9m}
      - {alertname: MusterCAExpires, eval_time: 15m, exp_alerts: [exp_labels: {severity: critical}]}
  - interval: 1m
    input_series:
      - {series: 'muster_fleet_certificate_warning_timestamp_seconds{group="g"}', values: 600x19}
    alert_rule_test:
      - {alertname: MusterFleetCertificateExpires, eval_time: 9m}
      - {alertname: MusterFleetCertificateExpires, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning, group: g}]}
  - interval: 1m
    input_series:
      - {series: 'muster_stored_certificate_warning_timestamp_seconds{group="g"}', values: 600x19}
    alert_rule_test:
      - {alertname: MusterStoredCertificateExpires, eval_time: 9m}
      - {alertname: MusterStoredCertificateExpires, eval_time: 15m, exp_alerts: [exp_labels: {severity: critical, group: g}]}
  - interval: 1m
    input_series:
      - {series: 'muster_acme_names{group="g",issuer="le",state="pending"}', values: 1x29 0x49}
      - {series: 'muster_acme_names{group="g",issuer="le",state="failing"}', values: 0x29 1x39 0x9}
      - {series: 'muster_acme_names{group="g",issuer="le",state="expired"}', values: 0x69 1x9}
      - {series: 'muster_acme_names{group="fine",issuer="le",state="pending"}', values: 1x4 0x74}
      - {series: 'muster_acme_names{group="fine",issuer="le",state="issued"}', values: 0x4 1x74}
    alert_rule_test:
      - {alertname: MusterAcmeNameFailing, eval_time: 59m}
      - {alertname: MusterAcmeNameFailing, eval_time: 65m, exp_alerts: [exp_labels: {severity: warning, group: g, issuer: le}]}
      - {alertname: MusterAcmeNameExpired, eval_time: 69m}
      - {alertname: MusterAcmeNameExpired, eval_time: 75m, exp_alerts: [exp_labels: {severity: critical, group: g, issuer: le}]}
  - interval: 1m
    input_series:
      - {series: 'muster_api_key_warning_timestamp_seconds{name="ci"}', values: 600x19}
      - {series: 'muster_api_key_expiry_timestamp_seconds{name="ci"}', values: 900000x19}
      - {series: 'muster_api_key_warning_timestamp_seconds{name="short"}', values: 1x19}
      - {series: 'muster_api_key_expiry_timestamp_seconds{name="short"}', values: 3600x19}
    alert_rule_test:
      - {alertname: MusterAPIKeyExpires, eval_time: 9m}
      - {alertname: MusterAPIKeyExpires, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning, name: ci}]}
  - interval: 1m
    input_series:
      - {series: 'muster_join_token_warning_timestamp_seconds{group="g"}', values: 600x19}
      - {series: 'muster_join_token_expiry_timestamp_seconds{group="g"}', values: 900000x19}
    alert_rule_test:
      - {alertname: MusterJoinTokenExpires, eval_time: 9m}
      - {alertname: MusterJoinTokenExpires, eval_time: 15m, exp_alerts: [exp_labels: {severity: info, group: g}]}
  - interval: 1m
    input_series:
      - {series: 'muster_data_planes{state="nacked"}', values: 0x9 1x9}
    alert_rule_test:
      - {alertname: MusterChangeRefused, eval_time: 9m}
      - {alertname: MusterChangeRefused, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning, state: nacked}]}
  - interval: 1m
    input_series:
      - {series: 'muster_data_planes{state="stale"}', values: 0 0 0 0 0 0 0 9 9 0 1x9}
    alert_rule_test:
      - {alertname: MusterDataPlanesStale, eval_time: 9m}
      - {alertname: MusterDataPlanesStale, eval_time: 18m, exp_alerts: [exp_labels: {severity: warning, state: stale}]}
  - interval: 1m
    input_series:
      - {series: 'muster_store_leader{instance="a"}', values: 1x99}
      - {series: 'muster_store_leader{instance="cut off"}', values: 0x99}
      - {series: 'muster_fleet_data_planes{instance="a", state="offline"}', values: 0x9 3x79 0x9}
      - {series: 'muster_fleet_data_planes{instance="a", state="stopped"}', values: 0+1x99}
      - {series: 'muster_fleet_data_planes{instance="cut off", state="offline"}', values: 5x99}
      - {series: 'muster_fleet_relays{instance="a", relay="north", state="offline"}', values: _x10 1x79 stale}
      - {series: 'muster_fleet_relays{instance="a", relay="west", state="stopped"}', values: 1x99}
      - {series: 'muster_fleet_relays{instance="cut off", relay="south", state="offline"}', values: 1x99}
    alert_rule_test:
      - {alertname: MusterDataPlanesOffline, eval_time: 9m}
      - {alertname: MusterDataPlanesOffline, eval_time: 17m, exp_alerts: [exp_labels: {severity: warning, state: offline}]}
      - {alertname: MusterDataPlanesOffline, eval_time: 89m, exp_alerts: [exp_labels: {severity: warning, state: offline}]}
      - {alertname: MusterDataPlanesOffline, eval_time: 91m}
      - {alertname: MusterRelayOffline, eval_time: 9m}
      - {alertname: MusterRelayOffline, eval_time: 89m, exp_alerts: [exp_labels: {severity: warning, relay: north, state: offline}]}
      - {alertname: MusterRelayOffline, eval_time: 91m}
  - interval: 1m
    input_series:
      - {series: 'muster_fleet_data_planes{instance="a", group="lost", state="synced"}', values: 1x9 0x79 1x9}
      - {series: 'muster_fleet_data_planes{instance="a", group="lost", state="offline"}', values: 1x9 2x79 1x9}
      - {series: 'muster_fleet_data_planes{instance="cut off", group="lost", state="offline"}', values: 2x99}
      - {series: 'muster_fleet_data_planes{instance="a", group="stopped", state="synced"}', values: 2x9 0x89}
      - {series: 'muster_fleet_data_planes{instance="a", group="stopped", state="stopped"}', values: 0x9 2x89}
      - {series: 'muster_fleet_data_planes{instance="a", group="few", state="synced"}', values: 2x9 1x79 2x9}
      - {series: 'muster_fleet_data_planes{instance="b", group="few", state="synced"}', values: 2x9 1x79 2x9}
      - {series: 'muster_fleet_data_planes{instance="a", group="few", state="nacked"}', values: 1x99}
      - {series: 'muster_fleet_min_data_planes{instance="a", group="few"}', values: 3x99}
    alert_rule_test:
      - {alertname: MusterGroupDown, eval_time: 9m}
      - {alertname: MusterGroupDown, eval_time: 89m, exp_alerts: [exp_labels: {severity: critical, group: lost}]}
      - {alertname: MusterGroupDown, eval_time: 91m}
      - {alertname: MusterGroupBelowMinimum, eval_time: 9m}
      - {alertname: MusterGroupBelowMinimum, eval_time: 89m, exp_alerts: [exp_labels: {severity: critical, group: few}]}
      - {alertname: MusterGroupBelowMinimum, eval_time: 91m}
  - interval: 1m
    input_series:
      - {series: 'muster_fleet_relays{instance="a", relay="north", state="behind"}', values: _x10 1x9}
      - {series: 'muster_fleet_relays{instance="b", relay="north", state="behind"}', values: _x10 1x9}
      - {series: 'muster_fleet_relays_with_failing_disk{instance="a", relay="north"}', values: _x10 1x9}
    alert_rule_test:
      - {alertname: MusterRelayBehind, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning, relay: north}]}
      - {alertname: MusterRelayDiskFails, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning, relay: north}]}
  - interval: 1m
    input_series:
      - {series: 'up{muster="gateway"}', values: 1x9 0x9}
      - {series: 'up{job="other"}', values: 0x19}
    alert_rule_test:
      - {alertname: MusterDataPlaneNotScraped, eval_time: 9m}
      - {alertname: MusterDataPlaneNotScraped, eval_time: 17m, exp_alerts: [exp_labels: {severity: warning, muster: gateway}]}
      # No server has ever been scraped.
      - {alertname: MusterClusterDown, eval_time: 5m, exp_alerts: [exp_labels: {severity: critical}]}
  # One cluster has not been scraped within a day, and another is well.
  - interval: 1m
    input_series:
      - {series: 'up{job="dead", muster="server"}', values: 0x9}
      - {series: 'up{job="well", muster="server"}', values: 1x9}
      - {series: 'muster_store_voters{job="well", muster="server"}', values: 1x9}
    alert_rule_test:
      - {alertname: MusterClusterDown, eval_time: 5m, exp_alerts: [exp_labels: {severity: critical, job: dead}]}
  - interval: 1m
    input_series:
      - {series: 'muster_data_planes{state="rejected"}', values: 0x9 1x9}
    alert_rule_test:
      - {alertname: MusterDataPlanesRejected, eval_time: 9m}
      - {alertname: MusterDataPlanesRejected, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning, state: rejected}]}
  - interval: 1m
    input_series:
      - {series: 'muster_publish_failures_total', values: 0x9 1x9}
    alert_rule_test:
      - {alertname: MusterNotPublished, eval_time: 9m}
      - {alertname: MusterNotPublished, eval_time: 15m, exp_alerts: [exp_labels: {severity: critical}]}
  - interval: 1m
    input_series:
      - {series: 'muster_xds_limit_refusals_total', values: 0x9 1x9}
    alert_rule_test:
      - {alertname: MusterDataPlanesTurnedAway, eval_time: 9m}
      - {alertname: MusterDataPlanesTurnedAway, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning}]}
  - interval: 1m
    input_series:
      - {series: 'muster_xds_connections_ended_total{reason="dead_peer"}', values: 0x9 20x9}
      - {series: 'muster_xds_connections_ended_total{reason="peer"}', values: 0+50x19}
    alert_rule_test:
      - {alertname: MusterConnectionsBreak, eval_time: 9m}
      - {alertname: MusterConnectionsBreak, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning, reason: dead_peer}]}
  - interval: 1m
    input_series:
      - {series: 'muster_upstream_unhealthy_data_planes{instance="a", upstream="service/till", state="down"}', values: _x10 5x9}
      - {series: 'muster_upstream_unhealthy_data_planes{instance="b", upstream="service/till", state="down"}', values: _x10 5x9}
      - {series: 'muster_upstream_unhealthy_data_planes{instance="a", upstream="service/shop", state="degraded"}', values: 1x19}
    alert_rule_test:
      - {alertname: MusterUpstreamDown, eval_time: 9m}
      - {alertname: MusterUpstreamDown, eval_time: 15m, exp_alerts: [exp_labels: {severity: critical, upstream: service/till}]}
      - {alertname: MusterUpstreamDegraded, eval_time: 9m}
      - {alertname: MusterUpstreamDegraded, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning, upstream: service/shop}]}
  - interval: 1m
    input_series:
      - {series: 'muster_dependency_failing{kind="redis"}', values: _x10 1x9}
    alert_rule_test:
      - {alertname: MusterDependencyFailing, eval_time: 9m}
      - {alertname: MusterDependencyFailing, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning, kind: redis}]}
  - interval: 1m
    input_series:
      - {series: 'muster_data_planes_with_failing_dependency', values: _x10 1x9}
    alert_rule_test:
      - {alertname: MusterDataPlaneDependencyFailing, eval_time: 9m}
      - {alertname: MusterDataPlaneDependencyFailing, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning}]}
  - interval: 1m
    input_series:
      - {series: 'muster_dependency_failing{kind="registry", address="http://consul:8500"}', values: _x10 1x9}
      - {series: 'muster_data_planes_with_failing_dependency{kind="discovery"}', values: _x10 1x9}
    alert_rule_test:
      - {alertname: MusterDependencyFailing, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning, kind: registry, address: "http://consul:8500"}]}
      - {alertname: MusterDataPlaneDependencyFailing, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning, kind: discovery}]}
  - interval: 1m
    input_series:
      - {series: 'muster_dependency_failing{kind="secret"}', values: _x10 1x9}
    alert_rule_test:
      - {alertname: MusterSecretUnusable, eval_time: 9m}
      - {alertname: MusterSecretUnusable, eval_time: 15m, exp_alerts: [exp_labels: {severity: critical}]}
  - interval: 1m
    input_series:
      - {series: 'muster_relay_upstream_attended', values: 1x9 0x9}
    alert_rule_test:
      - {alertname: MusterRelayCutOff, eval_time: 9m}
      - {alertname: MusterRelayCutOff, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning}]}
  - interval: 1m
    input_series:
      - {series: 'muster_relay_behind', values: 0x9 1x9}
    alert_rule_test:
      - {alertname: MusterRelayBehind, eval_time: 9m}
      - {alertname: MusterRelayBehind, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning}]}
  - interval: 1m
    input_series:
      - {series: 'muster_relay_disk_write_failures_total', values: 0x9 1x9}
    alert_rule_test:
      - {alertname: MusterRelayDiskFails, eval_time: 9m}
      - {alertname: MusterRelayDiskFails, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning}]}
  - interval: 1m
    input_series:
      - {series: 'muster_relay_fallback_store_writes_total{result="failed"}', values: 0x9 1x9}
      - {series: 'muster_relay_fallback_store_writes_total{result="written"}', values: 0+1x19}
    alert_rule_test:
      - {alertname: MusterFallbackStoreFails, eval_time: 9m}
      - {alertname: MusterFallbackStoreFails, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning, result: failed}]}
  - interval: 1m
    input_series:
      - {series: 'muster_agent_envoy_upgrade_failed', values: 0x9 1x9}
      - {series: 'muster_agent_envoy_exits_total', values: 0x9 1x19 2+1x5}
    alert_rule_test:
      - {alertname: MusterEnvoyKeepsExiting, eval_time: 20m}
      - {alertname: MusterEnvoyKeepsExiting, eval_time: 34m, exp_alerts: [exp_labels: {severity: warning}]}
      - {alertname: MusterEnvoyUpgradeFailed, eval_time: 9m}
      - {alertname: MusterEnvoyUpgradeFailed, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning}]}
  - interval: 1m
    input_series:
      - {series: 'muster_rollout_changed_timestamp_seconds{state="reverted"}', values: _x10 600x70}
    alert_rule_test:
      - {alertname: MusterRolloutReverted, eval_time: 9m}
      - {alertname: MusterRolloutReverted, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning}]}
      - {alertname: MusterRolloutReverted, eval_time: 75m}
  - interval: 1m
    input_series:
      - {series: 'muster_rollout_changed_timestamp_seconds{state="paused"}', values: -85800x19}
    alert_rule_test:
      - {alertname: MusterRolloutStalled, eval_time: 9m}
      - {alertname: MusterRolloutStalled, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning}]}
  - interval: 1m
    input_series:
      - {series: 'muster_data_planes_with_failing_dependency{kind="envoy"}', values: _x10 1x9}
      - {series: 'muster_data_planes_with_failing_dependency{kind="gateway"}', values: _x10 2x9}
    alert_rule_test:
      - {alertname: MusterDataPlanesOverloaded, eval_time: 9m}
      - {alertname: MusterDataPlanesOverloaded, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning, kind: envoy}, exp_labels: {severity: warning, kind: gateway}]}
      - {alertname: MusterDataPlaneDependencyFailing, eval_time: 15m}
  - interval: 1m
    input_series:
      - {series: 'muster_gateway_ready', values: 0x2 1x6 0x9}
      - {series: 'muster_gateway_connected', values: 0x2 1x6 0x9}
      - {series: 'muster_gateway_shed_total{resource="memory"}', values: 0x9 7x9}
      - {series: 'muster_gateway_shed_total{resource="bodies"}', values: 3x19}
    alert_rule_test:
      - {alertname: MusterGatewayNotReady, eval_time: 2m}
      - {alertname: MusterGatewayNotReady, eval_time: 16m, exp_alerts: [exp_labels: {severity: critical}]}
      - {alertname: MusterGatewayCutOff, eval_time: 2m}
      - {alertname: MusterGatewayCutOff, eval_time: 16m, exp_alerts: [exp_labels: {severity: warning}]}
      - {alertname: MusterGatewayShedsLoad, eval_time: 9m}
      - {alertname: MusterGatewayShedsLoad, eval_time: 11m, exp_alerts: [exp_labels: {severity: warning, resource: memory}]}
      - {alertname: MusterGatewayShedsLoad, eval_time: 18m}
  - interval: 1m
    input_series:
      - {series: 'muster_gateway_connections{instance="crowded", listener="http"}', values: 45x19}
      - {series: 'muster_gateway_connections{instance="crowded", listener="https"}', values: 45x19}
      - {series: 'muster_gateway_max_connections{instance="crowded"}', values: 100x19}
      - {series: 'muster_gateway_memory_bytes{instance="full"}', values: 90x19}
      - {series: 'muster_gateway_max_memory_bytes{instance="full"}', values: 100x19}
      - {series: 'muster_gateway_memory_bytes{instance="unlimited"}', values: 90x19}
      - {series: 'muster_gateway_max_memory_bytes{instance="unlimited"}', values: 0x19}
    alert_rule_test:
      - {alertname: MusterGatewayNearLimit, eval_time: 9m}
      - {alertname: MusterGatewayNearLimit, eval_time: 15m, exp_alerts: [exp_labels: {severity: warning, instance: crowded}, exp_labels: {severity: warning, instance: full}]}
  - interval: 1m
    input_series:
      - {series: 'muster_gateway_responses_total{instance="busy", listener="http", class="2xx"}', values: 0+600x29}
      - {series: 'muster_gateway_responses_total{instance="busy", listener="http", class="5xx"}', values: 0+6x9 154+100x19}
      - {series: 'muster_gateway_responses_total{instance="quiet", listener="http", class="5xx"}', values: 0+1x29}
    alert_rule_test:
      - {alertname: MusterGatewayErrors, eval_time: 9m}
      - {alertname: MusterGatewayErrors, eval_time: 25m, exp_alerts: [exp_labels: {severity: warning, instance: busy}]}
