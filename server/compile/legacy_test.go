package compile_test

import (
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
)

func TestLevel2_HasNothingThatItsGatewaysRefuse(t *testing.T) {
	const file = `routes: [{id: r, uris: [/r], plugins: {gzip: {}, basic-auth: {}, real-ip: {source: http_x_client}, proxy-rewrite: {method: POST}}, upstream: {nodes: [{host: 10.0.0.1, port: 80}, {host: 10.0.0.2, port: 80, priority: -1}]}}]`
	for _, level := range []uint32{2, 3, 4} {
		s := newStore(t)
		s.apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Level: level}}})
		view, _ := s.commit(stored(t, file))
		_, delta, _ := compile.Full(view)
		var all strings.Builder
		for _, r := range delta.Upsert {
			all.WriteString(strings.ToLower(strings.ReplaceAll(asJSON(t, r), "_", "")))
		}
		for _, newer := range []string{
			"retrypriority", "allowcustommethods", "ignorehttp11upgrade", "request.method.matches", "nohealthyupstream", "uncompressibleresponsecodes", "weakenetag",
			"real-ip-source", "muster.client.claimed", "new-method", "['credentials']", `\\c*`,
		} {
			if has := strings.Contains(all.String(), newer); has != (level == 4) {
				t.Errorf("level %d has %s: %t", level, newer, has)
			}
		}
	}
}
