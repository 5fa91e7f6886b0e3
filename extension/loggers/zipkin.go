package loggers

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/extension"
)

// zipkin is a logger whose entries are spans. It is also a step, since upstreams must learn the ids.
type zipkin struct {
	*logger `json:"-"`
	Ratio   float64 `json:"sample_ratio"`
	Service string  `json:"service_name"`
	Address string  `json:"server_addr"`
}

// zipkin reads a configuration that also has the fields of an http-logger.
func (s *set) zipkin() extension.Plugin {
	return extension.Plugin{Name: "zipkin", New: func(_ string, config []byte) (any, error) {
		z := &zipkin{}
		err := json.Unmarshal(config, z)
		if err == nil {
			z.logger, err = s.open("zipkin", config, &httpLogger{}, "sample_ratio", "service_name", "server_addr", "endpoint", "span_version")
		}
		return z, err
	}}
}

// span is one of Zipkin's API, version 2. Times are microseconds.
type span struct {
	Trace    string `json:"traceId"`
	ID       string `json:"id"`
	Parent   string `json:"parentId,omitempty"`
	Name     string `json:"name"`
	Kind     string `json:"kind"`
	Start    int64  `json:"timestamp"`
	Duration int64  `json:"duration"`
	Local    struct {
		Service string `json:"serviceName"`
		Address string `json:"ipv4,omitempty"`
	} `json:"localEndpoint"`
	Tags map[string]string `json:"tags"`
}

// b3 begins the header of that name: trace, span, and perhaps the decision.
var b3 = regexp.MustCompile(`^((?:[0-9a-f]{16}){1,2})-([0-9a-f]{16})(?:-([01d])|$)`)

// takeTrace returns what is valid of the client's B3 headers. It removes the single one, which
// upstreams would prefer to those that they get.
func takeTrace(h http.Header) (trace, parent, decision string) {
	decision = cmp.Or(h.Get("B3"), h.Get("X-B3-Sampled"))
	if m := b3.FindStringSubmatch(cmp.Or(h.Get("B3"), h.Get("X-B3-Traceid")+"-"+h.Get("X-B3-Spanid"))); m != nil {
		decision = cmp.Or(m[3], decision)
		if trace = nonzero(m[1]); trace != "" {
			parent = nonzero(m[2])
		}
	}
	if h.Get("X-B3-Flags") == "1" {
		decision = "d"
	}
	h.Del("B3")
	return trace, parent, decision
}

// nonzero returns "" for an id of zeros. Tracers that are switched off send those, and Zipkin refuses a whole list for one.
func nonzero(id string) string {
	if strings.Trim(id, "0") == "" {
		return ""
	}
	return id
}

func (z *zipkin) samples(decision string) bool {
	if sampled, err := strconv.ParseBool(decision); err == nil {
		return sampled
	}
	return decision == "d" || rand.Float64() < z.Ratio
}

func spanID() string { return fmt.Sprintf("%016x", rand.Uint64()) }

// Request implements extension.Step.
func (z *zipkin) Request(_ context.Context, r *extension.Request) *extension.Response {
	start := time.Now()
	trace, parent, decision := takeTrace(r.Header)
	s := span{Trace: cmp.Or(trace, spanID()+spanID()), ID: spanID(), Parent: parent, Name: "apisix.request", Kind: "SERVER", Start: start.UnixMicro()}
	// The upstream shares the id that it gets, so the call to it is a span of its own.
	call := spanID()
	r.Header.Set("X-B3-Traceid", s.Trace)
	r.Header.Set("X-B3-Parentspanid", s.ID)
	r.Header.Set("X-B3-Spanid", call)
	if !z.samples(decision) {
		r.Header.Set("X-B3-Sampled", "0")
		return nil
	}
	r.Header.Set("X-B3-Sampled", "1")
	s.Local.Service, s.Local.Address = z.Service, z.Address
	s.Tags = map[string]string{"component": "apisix", "http.method": r.Method, "http.url": r.Path}
	r.OnResponse(func(resp *extension.Response) { s.Tags["http.status_code"] = strconv.Itoa(resp.Status) })
	r.OnDone(func() {
		s.Duration = max(time.Since(start).Microseconds(), 1)
		proxy := s
		proxy.ID, proxy.Parent, proxy.Name, proxy.Kind = call, s.ID, "apisix.proxy", "CLIENT"
		both, _ := json.Marshal([]span{s, proxy}) // texts and numbers
		z.queue.add(entry{text: both[1 : len(both)-1]}, defaultPending)
	})
	return nil
}
