package supervisor

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestParseClusters(t *testing.T) {
	down, err := parseClusters(strings.NewReader(`muster_xds::observability_name::muster_xds
muster_xds::added_via_api::false
service/empty::observability_name::service/empty
service/empty::added_via_api::true
muster_agent::added_via_api::false
muster_agent::/run/agent.sock::health_flags::/failed_outlier_check
service/a::default_priority::max_connections::1073741824
service/a::added_via_api::true
service/a::10.0.0.1:80::cx_active::0
service/a::10.0.0.1:80::health_flags::healthy
service/a::[::1]:80::health_flags::/failed_active_hc/failed_outlier_check/active_hc_timeout
service/a::10.0.0.3:80::health_flags::/failed_outlier_check
service/last::added_via_api::true
`), outcomes{})
	var got []string
	for _, n := range down {
		got = append(got, fmt.Sprint(n.GetCluster(), " ", n.GetAddress(), " ", n.GetReason()))
	}
	want := []string{
		"service/empty  DOWN_REASON_NO_ADDRESS", "service/a [::1]:80 DOWN_REASON_ACTIVE_CHECK",
		"service/a 10.0.0.3:80 DOWN_REASON_PASSIVE_CHECK", "service/last  DOWN_REASON_NO_ADDRESS",
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
