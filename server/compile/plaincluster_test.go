package compile

import (
	"reflect"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestPlainCluster_EqualsTheCompiledOne(t *testing.T) {
	const nodes = `"nodes": [{"host": "10.0.0.1", "port": 80}, {"host": "[::1]", "port": 81, "weight": 3}]`
	for text, plain := range map[string]bool{
		nodes: true,
		nodes + `, "id": "u", "name": "n", "desc": "d", "labels": {"a": "b"}, "retries": 5, "timeout": {"read": 1, "send": 2}`: true,
		nodes + `, "type": "roundrobin", "scheme": "http", "pass_host": "pass"`:                                                true,
		`"nodes": [{"host": "10.0.0.1", "weight": 0, "priority": 2}]`:                                                          true,
		``:                                    false,
		nodes + `, "timeout": {"connect": 1}`: false,
		nodes + `, "type": "least_conn"`:      false,
		nodes + `, "scheme": "grpc"`:          false,
		nodes + `, "retry_statuses": [502]`:   false,
		nodes + `, "checks": {}`:              false,
		`"nodes": [{"host": "example.com"}]`:  false,
		`"nodes": [{"host": "10.0.0.1"}, {"host": "10.0.0.2", "priority": -1}]`: false,
		`"nodes": [{"host": "10.0.0.1"}, {"host": "10.0.0.2", "weight": 1000}]`: false,
	} {
		given := &musterv1.Upstream{}
		if err := protojson.Unmarshal([]byte("{"+text+"}"), given); err != nil {
			t.Fatal(err)
		}
		u := &upstream{Upstream: given, name: "service/s", connect: connectTimeout(given)}
		if got := u.compilePlain(); (got != nil) != plain || (plain && !reflect.DeepEqual(got, u.compile())) {
			t.Errorf("{%s}: plain is %t, but got %v", text, plain, got)
		}
	}
}
