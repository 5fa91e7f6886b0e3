package wire

import "strings"

// Where a limit is counted.
const (
	PolicyLocal    = "local"
	PolicyGroup    = "group"
	PolicyRedis    = "redis"
	PolicyCluster  = "redis-cluster"
	PolicySentinel = "redis-sentinel"
)

// ConsumerLimit is the plugin whose configurations, by username, are JSON strings: the id of the
// limit-count that stands in place of the routes' own. A local limit has no configuration of that id.
// The configuration that routes call holds CountedHeader instead, or is empty.
const ConsumerLimit = "consumer-limit"

// CountedHeader is set by the step ConsumerLimit on the requests that it admits. A later filter demands it of
// consumers with a shared limit, because the call itself must fail open for all other requests.
const CountedHeader = PrivateHeaderPrefix + "counted"

// FixedWindows is the name of an empty secret. While a group has it, embedded gateways count the descriptors of
// limit-count in fixed windows. Envoy's filter has no field that could say so.
const FixedWindows = "limits/fixed-windows"

// LimitWindows names the filter and the step by which an agent counts local limit-counts in fixed windows. The step's id is that of a
// configuration of limit-count, and begins with WindowsID. WindowsID alone stands for the limit of the request's consumer.
// Only the Envoy of an agent calls the step; embedded gateways count the descriptors.
const LimitWindows, WindowsID = "limit-windows", "windows/"

// WindowedHeader is set by the step LimitWindows. Envoy's token buckets for limit-count pass such requests over.
const WindowedHeader = PrivateHeaderPrefix + "windowed"

// RateCounterPrefix begins the first value of the descriptors of limit-req and other token buckets in the filters of limit-count.
const RateCounterPrefix = "limit-req/"

// IsLimitCount reports whether a descriptor is one of limit-count, by its filter's stat_prefix and its first value.
func IsLimitCount(filter, value string) bool {
	return strings.Contains(filter, LimitFilter) && !strings.HasPrefix(value, RateCounterPrefix)
}

// CountsLocalLimits reports whether a filter after LimitWindows still takes part in counting local limits.
func CountsLocalLimits(filter string) bool {
	return strings.Contains(filter, "limit") && filter != LimitText
}

// Limit configures a limit-count, limit-req or limit-conn that data planes share. Where a field is the
// user's, it has the user's name.
type Limit struct {
	Policy   string         `json:"policy"`
	Counters []LimitCounter `json:"counters"`
	// OfRoute is set if a consumer's own limit stands in its place.
	OfRoute bool `json:"of_route,omitempty"`

	RejectedCode int    `json:"rejected_code"`
	RejectedText string `json:"rejected_msg,omitempty"`
	Degrade      bool   `json:"allow_degradation,omitempty"`
	ShowQuota    bool   `json:"show_limit_quota_header,omitempty"`

	WindowType   string  `json:"window_type,omitempty"`
	SyncInterval float64 `json:"sync_interval,omitempty"` // seconds
	Rate         float64 `json:"rate,omitempty"`
	Burst        float64 `json:"burst,omitempty"`
	NoDelay      bool    `json:"nodelay,omitempty"`
	Conn         int64   `json:"conn,omitempty"`
	KeyTTL       int64   `json:"key_ttl,omitempty"` // seconds

	Redis Redis `json:"redis,omitzero"`
}

// LimitCounter is one way in which a limit counts.
type LimitCounter struct {
	// Name is the same for limits that count together.
	Name string `json:"name"`
	// By are the variables that tell callers apart. If all are empty, the address does.
	By []string `json:"by,omitempty"`
	// Count and Window, in seconds, are those of limit-count.
	Count  int64 `json:"count,omitempty"`
	Window int64 `json:"time_window,omitempty"`
}

// Redis says how to reach a Redis server, the nodes of a cluster, or sentinels.
type Redis struct {
	Addresses        []string `json:"addresses"`
	Master           string   `json:"redis_master_name,omitempty"`
	Username         string   `json:"redis_username,omitempty"`
	Password         string   `json:"redis_password,omitempty"`
	SentinelUsername string   `json:"sentinel_username,omitempty"`
	SentinelPassword string   `json:"sentinel_password,omitempty"`
	Database         int      `json:"redis_database,omitempty"`
	TLS              bool     `json:"redis_ssl,omitempty"`
	Verify           bool     `json:"redis_ssl_verify,omitempty"`
	CA               string   `json:"redis_ssl_ca,omitempty"`
	Pool             int      `json:"redis_keepalive_pool,omitempty"`
	// In milliseconds.
	ConnectTimeout int64 `json:"redis_connect_timeout"`
	ReadTimeout    int64 `json:"redis_read_timeout"`
	IdleTimeout    int64 `json:"redis_keepalive_timeout,omitempty"`
}
