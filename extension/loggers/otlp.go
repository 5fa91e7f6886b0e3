package loggers

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"time"

	commonv1 "go.opentelemetry.io/proto/otlp/common/v1"
	logsv1 "go.opentelemetry.io/proto/otlp/logs/v1"
	resourcev1 "go.opentelemetry.io/proto/otlp/resource/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

type otlpLogger struct {
	httpConfig
	URI      string `json:"uri"`
	Resource object `json:"resource"`
}

func (c *otlpLogger) open(from *origin) store {
	resource := object{"service.name": "muster", "service.instance.id": from.node, "host.name": from.hostname}
	maps.Copy(resource, c.Resource)
	body := func(batch []entry) []byte {
		records := make([]*logsv1.LogRecord, len(batch))
		for i, e := range batch {
			var fields any
			d := json.NewDecoder(bytes.NewReader(e.text))
			d.UseNumber()
			_ = d.Decode(&fields) // encode wrote it
			records[i] = &logsv1.LogRecord{
				TimeUnixNano: uint64(e.time.UnixNano()), SeverityNumber: logsv1.SeverityNumber_SEVERITY_NUMBER_INFO, Body: anyValue(fields),
			}
		}
		b, _ := proto.Marshal(&logsv1.LogsData{ResourceLogs: []*logsv1.ResourceLogs{{ // texts from JSON are UTF-8
			Resource: &resourcev1.Resource{Attributes: keyValues(resource)}, ScopeLogs: []*logsv1.ScopeLogs{{LogRecords: records}},
		}}})
		return b
	}
	return c.poster("application/x-protobuf", c.URI).store(duration(c.Timeout, time.Second), body, checkExport)
}

func keyValues(fields object) []*commonv1.KeyValue {
	var out []*commonv1.KeyValue
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		out = append(out, &commonv1.KeyValue{Key: name, Value: anyValue(fields[name])})
	}
	return out
}

func anyValue(value any) *commonv1.AnyValue {
	out := &commonv1.AnyValue{}
	switch value := value.(type) {
	case string:
		out.Value = &commonv1.AnyValue_StringValue{StringValue: value}
	case bool:
		out.Value = &commonv1.AnyValue_BoolValue{BoolValue: value}
	case json.Number:
		if n, err := value.Int64(); err == nil {
			out.Value = &commonv1.AnyValue_IntValue{IntValue: n}
		} else if f, err := value.Float64(); err == nil {
			out.Value = &commonv1.AnyValue_DoubleValue{DoubleValue: f}
		}
	case []any:
		list := &commonv1.ArrayValue{}
		for _, item := range value {
			list.Values = append(list.Values, anyValue(item))
		}
		out.Value = &commonv1.AnyValue_ArrayValue{ArrayValue: list}
	case object:
		out.Value = &commonv1.AnyValue_KvlistValue{KvlistValue: &commonv1.KeyValueList{Values: keyValues(value)}}
	}
	return out
}

// checkExport reads partial_success.rejected_log_records. Each is the first field of its message, so
// wrappers decode them; the package with the real messages would bring grpc-gateway along.
func checkExport(answer []byte, batch []entry) error {
	var success wrapperspb.BytesValue
	var rejected wrapperspb.Int64Value
	if proto.Unmarshal(answer, &success) != nil || proto.Unmarshal(success.Value, &rejected) != nil || rejected.Value <= 0 {
		return nil
	}
	return &partial{error: errors.New("the collector rejected records"), refused: int(min(rejected.Value, int64(len(batch))))}
}
