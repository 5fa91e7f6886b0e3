package behaviour

import (
	"context"
	"encoding/hex"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	otlpv1 "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/sleep"
)

// collector takes spans by OTLP over HTTP.
type collector struct {
	mu    sync.Mutex
	spans map[string]map[string]string // attributes, by trace and span, as in traceparent
}

// ServeHTTP implements http.Handler.
func (c *collector) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(io.LimitReader(r.Body, 8<<20))
	request := &otlpv1.TracesData{}
	if err != nil || r.URL.Path != "/v1/traces" || proto.Unmarshal(body, request) != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, from := range request.GetResourceSpans() {
		common := map[string]string{"authorization": r.Header.Get("Authorization")}
		for _, a := range from.GetResource().GetAttributes() {
			common[a.GetKey()] = a.GetValue().GetStringValue()
		}
		for _, scope := range from.GetScopeSpans() {
			for _, s := range scope.GetSpans() {
				span := maps.Clone(common)
				span["name"], span["kind"], span["error"] = s.GetName(), s.GetKind().String(), s.GetStatus().GetCode().String()
				span["parent"] = hex.EncodeToString(s.GetParentSpanId())
				for _, a := range s.GetAttributes() {
					span[a.GetKey()] = a.GetValue().GetStringValue()
				}
				c.spans[hex.EncodeToString(s.GetTraceId())+"-"+hex.EncodeToString(s.GetSpanId())] = span
			}
		}
	}
}

func (c *collector) span(id string) map[string]string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.spans[id]
}

// spanDelay bounds how late a span may come. Envoy holds them for 5 seconds.
const spanDelay = 10 * time.Second

// compare compares the span of the request that a backend saw.
func (c *collector) compare(ctx context.Context, want map[string]*string, seen map[string]string) error {
	if want == nil {
		return nil
	}
	parts := strings.Split(seen["traceparent"], "-")
	if len(parts) != 4 {
		return errors.New("the backend saw no traceparent")
	}
	for deadline := time.Now().Add(spanDelay); ; {
		if span := c.span(parts[1] + "-" + parts[2]); span != nil {
			var d differences
			for name, value := range want {
				got, there := span[name]
				d.header("traced."+name, got, there, value)
			}
			if len(d) == 0 {
				return nil
			}
			slices.Sort(d)
			return errors.New(strings.Join(d, "; "))
		}
		if time.Now().After(deadline) {
			return errors.New("the request was not traced")
		}
		if !sleep.For(ctx, 50*time.Millisecond) {
			return ctx.Err()
		}
	}
}
