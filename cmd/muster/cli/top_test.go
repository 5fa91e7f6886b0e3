package cli

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestTop_SaysWhatTheFiguresAre(t *testing.T) {
	const times = `"counting_since": "2030-01-31T13:00:00Z", "since": "2030-01-31T13:00:00Z", "until": "2030-01-31T13:00:15Z", `
	for fields, want := range map[string][]string{
		`"covered_data_planes": 2, "connected_data_planes": 2, "unrouted_requests": 3, "routes_total": 2,
		"total": {"requests": 3000, "requests_per_second": 200, "errors": 1, "p50_ms": 2.5, "p90_ms": 1750, "p99_ms": 10000},
		"routes": [{"key": {"kind": "KIND_ROUTE", "id": "1", "display_name": "pay"}, "service": {"id": "2", "display_name": "shop"}, "figures": {"requests": 4, "client_errors": 1, "shared_requests": 4}}]`: {
			"group/g - 200.0 3000 <0.1% 0.0% <5ms 1.8s >10s", "route/pay * shop 0.0 4 0.0% 25.0%", "3 requests matched no route", "0 services and 1 route with requests",
			"Last 15s; counting since 2030-01-31T13:00:00Z; 2 of 2 connected data planes counting. Not shown", "* Includes",
		},
		`"total": {"requests": 100, "errors": 20, "client_errors": 5, "error_counts": [{"status": 503, "responder": "RESPONDER_GATEWAY", "requests": 8},
		{"status": 200, "grpc_status": 14, "responder": "RESPONDER_APPLICATION", "requests": 4}, {"status": 502, "requests": 2}, {"requests": 1}]}`: {
			"- - - 503 by gateway STATUS", "503 gateway 8 8.0% unknown unknown 5 5.0% gRPC 14 application 4 4.0% 502 unknown 2 2.0% no response nobody 1 1.0% 4xx unknown 5 5.0% Unknown:",
		},
		`"total": {"requests": 100, "errors": 20}`: {"- - - unknown STATUS ANSWERED BY REQUESTS SHARE unknown unknown 20 20.0%"},
		`"covered_data_planes": 190, "connected_data_planes": 1000, "sample": 5, "partial": true, "points": [{"covered_data_planes": 190}]`: {"not totals, but the figures of a sample: one in 5"},
		`"covered_data_planes": 1, "connected_data_planes": 2, "sample": 1, "partial": true, "points": [{"covered_data_planes": 1}]`:        {"not totals: some data planes did not count"},
		`"connected_data_planes": 2, "partial": true, "points": [{}]`:                                                                       {"The traffic is unknown: 0 of 2"},
	} {
		resp, table, out := &musterv1.GetTrafficResponse{}, &cmdline.Table{}, &strings.Builder{}
		if err := protojson.Unmarshal([]byte("{"+times+fields+"}"), resp); err != nil {
			t.Fatal(err)
		}
		topTable(table, "g", resp)
		if err := table.Flush(out); err != nil {
			t.Fatal(err)
		}
		for _, words := range want {
			if !strings.Contains(strings.Join(strings.Fields(out.String()), " "), words) {
				t.Errorf("want %q in:\n%s", words, out)
			}
		}
	}
}
