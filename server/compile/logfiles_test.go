package compile

import (
	"testing"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/musterhq/muster/wire"
)

func TestDirectLogs_OnlyTheLoggerNamesAFileForTheAgent(t *testing.T) {
	const file, header = wire.FileLogPrefix + "a.log", "%REQ(X-FILE)%"
	got := &hcmv3.HttpConnectionManager{AccessLog: []*accesslogv3.AccessLog{
		stdoutLogger("access-log", map[string]string{"a": "b"}),
		stdoutLogger("file-logger", map[string]string{"a": "b", wire.LogFileField: header}),
		stdoutLogger(file, map[string]string{"a": "b", wire.LogFileField: header}),
		otlpLogger("http://collector.test", "collector"),
	}}
	want := &hcmv3.HttpConnectionManager{AccessLog: []*accesslogv3.AccessLog{
		stdoutLogger("access-log", map[string]string{"a": "b"}),
		stdoutLogger("file-logger", map[string]string{"a": "b"}),
		stdoutLogger(file, map[string]string{"a": "b", wire.LogFileField: "a.log"}),
		otlpLogger("http://collector.test", "collector"),
	}}
	if !(ListenOptions{LogDir: "/logs", LogsThroughAgent: true}).directLogs(got) {
		t.Error("no change is reported")
	}
	if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" {
		t.Error(diff)
	}
}
