package gateway

// supportedFields lists, for each message, the fields that the gateway honours. It
// refuses every other message and field by name. Messages of google.protobuf are
// leaves. Each HTTP filter lists its own messages: see filterType.
const supportedFields = `
envoy.config.cluster.v3.Cluster: name type eds_cluster_config connect_timeout lb_policy load_assignment health_checks typed_extension_protocol_options dns_lookup_family outlier_detection ring_hash_lb_config least_request_lb_config common_lb_config transport_socket transport_socket_matches ignore_health_on_host_removal circuit_breakers respect_dns_ttl per_connection_buffer_limit_bytes
envoy.config.cluster.v3.Cluster.TransportSocketMatch: name match transport_socket
envoy.extensions.transport_sockets.raw_buffer.v3.RawBuffer:
envoy.config.cluster.v3.Cluster.EdsClusterConfig: eds_config service_name
envoy.config.cluster.v3.Cluster.CommonLbConfig: healthy_panic_threshold
envoy.config.cluster.v3.Cluster.RingHashLbConfig: minimum_ring_size maximum_ring_size hash_function
envoy.config.cluster.v3.Cluster.LeastRequestLbConfig: choice_count active_request_bias
envoy.config.cluster.v3.OutlierDetection: consecutive_5xx consecutive_gateway_failure consecutive_local_origin_failure interval base_ejection_time max_ejection_time max_ejection_percent max_ejection_time_jitter enforcing_consecutive_5xx enforcing_consecutive_gateway_failure enforcing_consecutive_local_origin_failure enforcing_success_rate enforcing_local_origin_success_rate enforcing_failure_percentage split_external_local_origin_errors always_eject_one_host successful_active_health_check_uneject_host
envoy.config.cluster.v3.CircuitBreakers: thresholds
envoy.config.cluster.v3.CircuitBreakers.Thresholds: priority max_connections max_pending_requests max_requests max_retries
envoy.config.core.v3.HealthCheck: timeout interval unhealthy_threshold healthy_threshold http_health_check tcp_health_check no_traffic_interval no_traffic_healthy_interval unhealthy_interval transport_socket_match_criteria
envoy.config.core.v3.HealthCheck.HttpHealthCheck: host path request_headers_to_add expected_statuses retriable_statuses method codec_client_type
envoy.config.core.v3.HealthCheck.TcpHealthCheck:
envoy.type.v3.Int64Range: start end
envoy.type.v3.Percent: value
envoy.config.endpoint.v3.ClusterLoadAssignment: cluster_name endpoints policy
envoy.config.endpoint.v3.ClusterLoadAssignment.Policy: overprovisioning_factor
envoy.config.endpoint.v3.LocalityLbEndpoints: locality lb_endpoints load_balancing_weight priority
envoy.config.core.v3.Locality: region zone sub_zone
envoy.config.endpoint.v3.LbEndpoint: endpoint health_status load_balancing_weight
envoy.config.endpoint.v3.Endpoint: address hostname health_check_config
envoy.config.endpoint.v3.Endpoint.HealthCheckConfig: port_value hostname
envoy.config.core.v3.Address: socket_address
envoy.config.core.v3.SocketAddress: protocol address port_value ipv4_compat
envoy.config.core.v3.ConfigSource: ads resource_api_version
envoy.config.core.v3.AggregatedConfigSource:
envoy.config.core.v3.TransportSocket: name typed_config
envoy.config.core.v3.DataSource: inline_string inline_bytes filename
envoy.config.core.v3.TypedExtensionConfig: name typed_config
envoy.config.core.v3.ExtensionConfigSource: config_source type_urls default_config apply_default_config_without_warming
envoy.config.core.v3.HeaderValueOption: header append_action keep_empty_value
envoy.config.core.v3.HeaderValue: key value
envoy.config.core.v3.RuntimeFractionalPercent: default_value
envoy.type.v3.FractionalPercent: numerator denominator
envoy.type.v3.TokenBucket: max_tokens tokens_per_fill fill_interval
envoy.type.v3.HttpStatus: code
envoy.config.core.v3.CidrRange: address_prefix prefix_len
xds.core.v3.CidrRange: address_prefix prefix_len
envoy.extensions.upstreams.http.v3.HttpProtocolOptions: explicit_http_config common_http_protocol_options upstream_http_protocol_options retry_policy hash_policy outlier_detection
envoy.extensions.upstreams.http.v3.HttpProtocolOptions.OutlierDetection: error_matcher
envoy.config.common.matcher.v3.MatchPredicate: http_response_headers_match
envoy.config.common.matcher.v3.HttpHeadersMatch: headers
envoy.extensions.upstreams.http.v3.HttpProtocolOptions.ExplicitHttpConfig: http_protocol_options http2_protocol_options
envoy.config.core.v3.Http1ProtocolOptions: accept_http_10 default_host_for_http_10 allow_custom_methods ignore_http_11_upgrade
envoy.config.core.v3.Http2ProtocolOptions: max_concurrent_streams initial_stream_window_size initial_connection_window_size
envoy.config.core.v3.HttpProtocolOptions: idle_timeout max_requests_per_connection max_headers_count max_response_headers_kb max_stream_duration
envoy.config.core.v3.UpstreamHttpProtocolOptions: auto_sni auto_san_validation
envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext: common_tls_context sni auto_host_sni
envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext: common_tls_context require_client_certificate
envoy.extensions.transport_sockets.tls.v3.CommonTlsContext: tls_params tls_certificates tls_certificate_sds_secret_configs validation_context validation_context_sds_secret_config alpn_protocols
envoy.extensions.transport_sockets.tls.v3.TlsParameters: tls_minimum_protocol_version tls_maximum_protocol_version
envoy.extensions.transport_sockets.tls.v3.TlsCertificate: certificate_chain private_key
envoy.extensions.transport_sockets.tls.v3.SdsSecretConfig: name sds_config
envoy.extensions.transport_sockets.tls.v3.CertificateValidationContext: trusted_ca match_typed_subject_alt_names max_verify_depth
envoy.extensions.transport_sockets.tls.v3.SubjectAltNameMatcher: san_type matcher
envoy.extensions.transport_sockets.tls.v3.Secret: name tls_certificate validation_context generic_secret
envoy.extensions.transport_sockets.tls.v3.GenericSecret: secret
envoy.config.listener.v3.Listener: name address filter_chains listener_filters metadata
envoy.config.listener.v3.ListenerFilter: name typed_config
envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector:
envoy.extensions.filters.listener.proxy_protocol.v3.ProxyProtocol:
envoy.config.listener.v3.FilterChain: name filter_chain_match filters transport_socket
envoy.config.listener.v3.FilterChainMatch: server_names transport_protocol source_prefix_ranges prefix_ranges
envoy.config.listener.v3.Filter: name typed_config config_discovery
envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy: stat_prefix cluster idle_timeout max_connect_attempts
envoy.extensions.filters.network.rbac.v3.RBAC: rules stat_prefix
envoy.extensions.filters.network.connection_limit.v3.ConnectionLimit: stat_prefix max_connections
envoy.extensions.filters.network.set_filter_state.v3.Config: on_new_connection
envoy.extensions.filters.common.set_filter_state.v3.FilterStateValue: object_key factory_key format_string skip_if_empty
envoy.config.core.v3.SubstitutionFormatString: text_format_source json_format omit_empty_values content_type
envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager: stat_prefix rds http_filters server_header_transformation strip_any_host_port normalize_path merge_slashes path_with_escaped_slashes_action use_remote_address early_header_mutation_extensions upgrade_configs generate_request_id stream_idle_timeout strip_trailing_host_dot skip_xff_append xff_num_trusted_hops common_http_protocol_options http_protocol_options http2_protocol_options request_headers_timeout local_reply_config access_log tracing request_id_extension
envoy.extensions.filters.network.http_connection_manager.v3.RequestIDExtension: typed_config
envoy.extensions.request_id.uuid.v3.UuidRequestIdConfig: pack_trace_reason use_request_id_for_trace_sampling
envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager.Tracing: provider operation custom_tags
envoy.type.tracing.v3.CustomTag: tag value metadata
envoy.config.trace.v3.Tracing.Http: name typed_config
envoy.config.trace.v3.OpenTelemetryConfig: http_service service_name sampler resource_detectors
envoy.extensions.tracers.opentelemetry.resource_detectors.v3.StaticConfigResourceDetectorConfig: attributes
envoy.extensions.tracers.opentelemetry.samplers.v3.CELSamplerConfig: expression
xds.type.v3.CelExpression: cel_expr_parsed
cel.expr.ParsedExpr: expr
cel.expr.Expr: const_expr ident_expr select_expr call_expr
cel.expr.Expr.Ident: name
cel.expr.Expr.Select: operand field
cel.expr.Expr.Call: function target args
cel.expr.Constant: string_value
envoy.config.accesslog.v3.AccessLog: name filter typed_config
envoy.config.accesslog.v3.MetadataFilter: matcher match_if_key_not_found
envoy.type.matcher.v3.MetadataMatcher: filter path value
envoy.type.matcher.v3.MetadataMatcher.PathSegment: key
envoy.type.matcher.v3.ValueMatcher: bool_match string_match present_match
envoy.extensions.access_loggers.stats.v3.Config: stat_prefix counters histograms
envoy.extensions.access_loggers.stats.v3.Config.Counter: stat value_format value_fixed
envoy.extensions.access_loggers.stats.v3.Config.Histogram: stat unit value_format
envoy.extensions.access_loggers.stats.v3.Config.Stat: name tags
envoy.extensions.access_loggers.stats.v3.Config.Tag: name value_format
envoy.extensions.access_loggers.stream.v3.StdoutAccessLog: log_format
envoy.extensions.access_loggers.open_telemetry.v3.OpenTelemetryAccessLogConfig: http_service attributes
envoy.config.core.v3.HttpService: http_uri request_headers_to_add
opentelemetry.proto.common.v1.KeyValueList: values
opentelemetry.proto.common.v1.KeyValue: key value
opentelemetry.proto.common.v1.AnyValue: string_value
envoy.extensions.filters.network.http_connection_manager.v3.LocalReplyConfig: mappers
envoy.extensions.filters.network.http_connection_manager.v3.ResponseMapper: filter headers_to_add status_code body body_format_override
envoy.config.accesslog.v3.AccessLogFilter: status_code_filter and_filter response_flag_filter extension_filter metadata_filter
envoy.config.accesslog.v3.AndFilter: filters
envoy.config.accesslog.v3.ResponseFlagFilter: flags
envoy.config.accesslog.v3.StatusCodeFilter: comparison
envoy.config.accesslog.v3.ComparisonFilter: op value
envoy.config.core.v3.RuntimeUInt32: default_value runtime_key
envoy.config.accesslog.v3.ExtensionFilter: name typed_config
envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter: expression
envoy.extensions.filters.network.http_connection_manager.v3.Rds: config_source route_config_name
envoy.extensions.filters.network.http_connection_manager.v3.HttpFilter: name typed_config config_discovery disabled
envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager.UpgradeConfig: upgrade_type enabled
envoy.extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation: mutations
envoy.config.common.mutation_rules.v3.HeaderMutation: remove append remove_on_match
envoy.config.common.mutation_rules.v3.HeaderMutation.RemoveOnMatch: key_matcher
envoy.config.route.v3.RateLimit: actions
envoy.config.route.v3.RateLimit.Action: generic_key remote_address request_headers header_value_match metadata
envoy.config.route.v3.RateLimit.Action.MetaData: descriptor_key metadata_key default_value source skip_if_absent
envoy.type.metadata.v3.MetadataKey: key path
envoy.type.metadata.v3.MetadataKey.PathSegment: key
envoy.config.route.v3.RateLimit.Action.GenericKey: descriptor_key descriptor_value
envoy.config.route.v3.RateLimit.Action.RemoteAddress:
envoy.config.route.v3.RateLimit.Action.RequestHeaders: header_name descriptor_key skip_if_absent
envoy.config.route.v3.RateLimit.Action.HeaderValueMatch: descriptor_key descriptor_value expect_match headers
envoy.extensions.filters.http.router.v3.Router: suppress_envoy_headers upstream_http_filters
envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec:
envoy.config.route.v3.RouteConfiguration: name virtual_hosts vhds vhost_header typed_per_filter_config request_headers_to_add request_headers_to_remove response_headers_to_add response_headers_to_remove
envoy.config.route.v3.Vhds: config_source
envoy.config.route.v3.FilterConfig: config disabled
envoy.config.route.v3.VirtualHost: name domains routes typed_per_filter_config request_headers_to_add request_headers_to_remove response_headers_to_add response_headers_to_remove
envoy.config.core.v3.Metadata: filter_metadata
envoy.config.route.v3.Tracing: custom_tags
envoy.config.route.v3.Route: name request_body_buffer_limit metadata tracing match route redirect direct_response typed_per_filter_config request_headers_to_add request_headers_to_remove response_headers_to_add response_headers_to_remove
envoy.config.route.v3.RouteMatch: prefix path safe_regex path_separated_prefix case_sensitive headers query_parameters cookies filter_state runtime_fraction
envoy.config.route.v3.HeaderMatcher: name present_match string_match invert_match treat_missing_header_as_empty
envoy.config.route.v3.QueryParameterMatcher: name string_match present_match
envoy.config.route.v3.CookieMatcher: name string_match invert_match
envoy.type.matcher.v3.FilterStateMatcher: key address_match string_match
envoy.type.matcher.v3.AddressMatcher: ranges invert_match
envoy.type.matcher.v3.StringMatcher: exact prefix suffix safe_regex contains ignore_case
envoy.type.matcher.v3.RegexMatcher: regex
envoy.type.matcher.v3.RegexMatchAndSubstitute: pattern substitution
envoy.config.route.v3.RouteAction: cluster weighted_clusters prefix_rewrite regex_rewrite host_rewrite_literal auto_host_rewrite timeout idle_timeout retry_policy rate_limits hash_policy upgrade_configs cluster_not_found_response_code request_mirror_policies
envoy.config.route.v3.RouteAction.RequestMirrorPolicy: cluster runtime_fraction disable_shadow_host_suffix_append
envoy.config.route.v3.RouteAction.UpgradeConfig: upgrade_type enabled
envoy.config.route.v3.RouteAction.HashPolicy: header cookie connection_properties query_parameter terminal
envoy.config.route.v3.RouteAction.HashPolicy.Header: header_name regex_rewrite
envoy.config.route.v3.RouteAction.HashPolicy.Cookie: name ttl path attributes
envoy.config.route.v3.RouteAction.HashPolicy.CookieAttribute: name value
envoy.config.route.v3.RouteAction.HashPolicy.ConnectionProperties: source_ip
envoy.config.route.v3.RouteAction.HashPolicy.QueryParameter: name
envoy.config.route.v3.WeightedCluster: clusters
envoy.config.route.v3.WeightedCluster.ClusterWeight: name weight request_headers_to_add request_headers_to_remove response_headers_to_add response_headers_to_remove
envoy.config.route.v3.RetryPolicy: retry_on num_retries per_try_timeout per_try_idle_timeout retriable_status_codes retry_back_off retry_host_predicate host_selection_retry_max_attempts retry_priority
envoy.config.route.v3.RetryPolicy.RetryPriority: name typed_config
envoy.extensions.retry.priority.previous_priorities.v3.PreviousPrioritiesConfig: update_frequency
envoy.config.route.v3.RetryPolicy.RetryBackOff: base_interval max_interval
envoy.config.route.v3.RetryPolicy.RetryHostPredicate: name typed_config
envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate:
envoy.config.route.v3.DirectResponseAction: status body body_format
envoy.config.route.v3.RedirectAction: https_redirect scheme_redirect host_redirect port_redirect path_redirect regex_rewrite response_code strip_query
`
