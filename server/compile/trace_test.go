package compile_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/musterhq/muster/dataplane/gateway"
	"github.com/musterhq/muster/internal/routing"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
)

func TestTrace_MasksWhatComesFromSecrets(t *testing.T) {
	route := &musterv1.Resource{}
	if err := protojson.Unmarshal([]byte(`{"route": {"id": "r", "uris": ["/*"], "plugins": {
		"proxy-rewrite": {"uri": "$secret://files/f/path"},
		"traffic-split": {"rules": [{"weighted_upstreams": [{"upstream": {"nodes": [{"host": "$secret://files/f/host", "port": 80}]}}]}]}
	}}}`), route); err != nil {
		t.Fatal(err)
	}
	s := newStore(t)
	s.apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
		Group: "g", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: route}}},
		Secrets: map[string]string{"$secret://files/f/path": "/hush", "$secret://files/f/host": "hush.internal"},
	}}})
	view := s.group().View()
	compiled, _, problems := compile.Full(view)
	req, err := routing.Parse(&musterv1.TraceRequestRequest{Url: "http://a.test/"})
	if err != nil || len(problems) > 0 {
		t.Fatal(err, problems)
	}
	resp, err := compiled.Trace(view, req, gateway.MatchRequest)
	if err != nil || len(resp.GetUpstreams()) != 1 || len(resp.GetUpstreams()[0].GetNodes()) != 1 || strings.Contains(resp.String(), "hush") {
		t.Fatalf("got %v, %v; want one node and no secret", resp, err)
	}
	for _, cluster := range []string{resp.GetUpstreams()[0].GetCluster(), "traffic-split/route/removed/0", "callout/http://hush.internal"} {
		n := &musterv1.DownNodeStatus{Cluster: cluster, Address: "hush.internal:80"}
		if compiled.DescribeNode(view, n); n.GetAddress() != "***" || strings.Contains(n.String(), "hush") {
			t.Errorf("the node of %s is %v", cluster, n)
		}
	}
}
