package loggers

import (
	"encoding/json"
	"strconv"
	"strings"
	"time"
)

type lokiLogger struct {
	httpConfig
	Addrs  []string          `json:"endpoint_addrs"`
	Path   string            `json:"endpoint_uri"`
	Tenant string            `json:"tenant_id"`
	Labels map[string]string `json:"log_labels"`
}

func (c *lokiLogger) open(*origin) store {
	p := c.poster("application/json", withPath(c.Addrs, c.Path)...)
	p.header.Set("X-Scope-OrgID", c.Tenant)
	s := p.store(duration(c.Timeout, time.Millisecond), lokiStreams, nil)
	s.head = func(v *view) string {
		labels := object{}
		for name, value := range c.Labels {
			put(labels, name, v.expand(value))
		}
		if len(labels) == 0 { // Loki would refuse the batch
			labels["job"] = "apisix"
		}
		return string(encode(labels))
	}
	return s
}

func withPath(addrs []string, path string) []string {
	urls := make([]string, len(addrs))
	for i, addr := range addrs {
		urls[i] = strings.TrimSuffix(addr, "/") + path
	}
	return urls
}

// lokiStreams writes a stream for each set of labels.
func lokiStreams(batch []entry) []byte {
	type stream struct {
		Labels json.RawMessage `json:"stream"`
		Values [][2]string     `json:"values"`
	}
	var streams []*stream
	byLabels := map[string]*stream{}
	for _, e := range batch {
		s := byLabels[e.head]
		if s == nil {
			s = &stream{Labels: json.RawMessage(e.head)}
			byLabels[e.head], streams = s, append(streams, s)
		}
		s.Values = append(s.Values, [2]string{strconv.FormatInt(e.time.UnixNano(), 10), string(e.text)})
	}
	return encode(object{"streams": streams})
}
