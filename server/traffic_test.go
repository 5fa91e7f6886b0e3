package server

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestGetTraffic_RefusesWithoutWatching(t *testing.T) {
	t.Parallel()
	n := start(t, testConfig(t))
	n.group("g")
	for _, c := range []struct {
		req  *musterv1.GetTrafficRequest
		code codes.Code
		says string
	}{
		{&musterv1.GetTrafficRequest{Group: "missing"}, codes.NotFound, "missing"},
		{&musterv1.GetTrafficRequest{Group: "g", Route: "missing"}, codes.NotFound, "route/missing"},
		{&musterv1.GetTrafficRequest{Group: "g", Route: "a", Service: "b"}, codes.InvalidArgument, "route"},
		{&musterv1.GetTrafficRequest{Group: "g", Limit: 1001}, codes.InvalidArgument, "at most 1000"},
		{&musterv1.GetTrafficRequest{Group: "g", Sort: 9}, codes.InvalidArgument, "sort"},
	} {
		_, err := musterv1.NewTopServiceClient(n.conn).GetTraffic(n.ctx(), c.req)
		if status.Code(err) != c.code || !strings.Contains(status.Convert(err).Message(), c.says) {
			t.Errorf("%v: got %v, want %s with %q", c.req, err, c.code, c.says)
		}
	}
	if watches := n.srv.top.Watches(); len(watches) > 0 {
		t.Errorf("refused calls started %v", watches)
	}
}
