package loggers

import (
	"context"
	"errors"
	"maps"
	"time"

	logsv1 "go.opentelemetry.io/proto/otlp/logs/v1"

	"github.com/musterhq/muster/internal/otlp"
)

type otlpLogger struct {
	httpConfig
	URI      string `json:"uri"`
	Resource object `json:"resource"`
}

func (c *otlpLogger) open(in surroundings) store {
	resource := object{"service.name": "muster", "service.instance.id": in.node, "host.name": in.hostname}
	maps.Copy(resource, c.Resource)
	source := otlp.NewSource(resource, "")
	return c.store(in, time.Second, c.header(), []string{c.URI}, func(ctx context.Context, to otlp.Target, batch []entry) error {
		var records []byte
		for _, e := range batch {
			records = otlp.Append(records, &logsv1.LogRecord{
				TimeUnixNano: uint64(e.start.UnixNano()), SeverityNumber: logsv1.SeverityNumber_SEVERITY_NUMBER_INFO, Body: otlp.Value(decode(e.text)),
			})
		}
		err := otlp.Export(ctx, to, source, records)
		if rejected, is := errors.AsType[*otlp.Rejected](err); is {
			return &partial{error: err, refused: int(min(rejected.Items, int64(len(batch))))}
		}
		return err
	})
}
