package supervisor

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestWatchUpstreams_PausesOnlyForAnEnvoyThatStaysSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var envoy sync.WaitGroup
		delays, asked, start := []time.Duration{0, 10 * time.Second, 0, time.Second, time.Second, 0}, make(chan time.Duration, 10), time.Now()
		s := New(Config{AdminSocket: "admin"})
		s.admin.transport = &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
			client, server := net.Pipe()
			delay := delays[min(len(asked), len(delays)-1)]
			asked <- time.Since(start)
			envoy.Go(func() {
				defer server.Close()
				_, _ = http.ReadRequest(bufio.NewReader(server))
				time.Sleep(delay)
				_, _ = io.WriteString(server, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
			})
			return client, nil
		}}
		stop := s.watchUpstreams(t.Context())
		time.Sleep(73 * time.Second)
		stop()
		envoy.Wait()
		var got []time.Duration
		for len(asked) > 0 {
			got = append(got, <-asked)
		}
		if want := "[2s 4s 16s 18s 21s 1m12s]"; fmt.Sprint(got) != want {
			t.Errorf("Envoy was asked at %v, want %s", got, want)
		}
	})
}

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
`), outcomes{}, nil, &connectionHistory{})
	var got []string
	for _, n := range down {
		got = append(got, fmt.Sprint(n.GetCluster(), " ", n.GetAddress(), " ", n.GetReason()))
	}
	want := []string{
		"service/empty  DOWN_REASON_NO_ADDRESS", "service/a [::1]:80 DOWN_REASON_ACTIVE_CHECK",
		"service/a 10.0.0.3:80 DOWN_REASON_PASSIVE_CHECK", "service/last  DOWN_REASON_NO_ADDRESS",
	}
	if err != nil || !slices.Equal(got, want) {
		t.Fatalf("got %q, %v; want %q", got, err, want)
	}
	fresh, _ := parseClusters(strings.NewReader("new::added_via_api::true\nnew::10.0.0.1:80::health_flags::/failed_active_hc/pending_active_hc\n"), outcomes{}, nil, &connectionHistory{})
	if len(fresh) != 1 || fresh[0].GetHealthyNodes() != 1 {
		t.Errorf("got %v, want a node that has not failed yet", fresh)
	}
	if down[1].GetHealthyNodes() != 1 || down[2].GetHealthyNodes() != 1 {
		t.Errorf("got %v, want one healthy node of service/a", down)
	}
}
