package loggers

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/otlp"
)

type lokiLogger struct {
	httpConfig
	Addrs  []string          `json:"endpoint_addrs"`
	Path   string            `json:"endpoint_uri"`
	Tenant string            `json:"tenant_id"`
	Labels map[string]string `json:"log_labels"`
}

func (c *lokiLogger) open(in surroundings) store {
	header := c.header()
	header.Set("X-Scope-OrgID", c.Tenant)
	s := c.store(in, time.Millisecond, header, withPath(c.Addrs, c.Path), lokiPush)
	s.head = func(v *view) string {
		labels := object{}
		for name, value := range c.Labels {
			put(labels, name, lokiLabelValue(v.expand(value)))
		}
		if len(labels) == 0 { // Loki would refuse the batch
			labels["job"] = "apisix"
		}
		return string(encode(labels))
	}
	return s
}

// lokiMaxLabelValue is the default of Loki's max_label_value_length.
const lokiMaxLabelValue = 2048

// lokiLabelValue returns a value that Loki accepts. Its parser of labels refuses a whole batch for U+FFFD, which is also what
// JSON makes of invalid UTF-8.
func lokiLabelValue(text string) string {
	text = strings.ReplaceAll(strings.ToValidUTF8(text, "?"), "\uFFFD", "?")
	return prefix(text, lokiMaxLabelValue)
}

// lokiPush sends a batch. If Loki responds with 400 and says which entries it has refused, it has stored the others.
func lokiPush(ctx context.Context, to otlp.Target, batch []entry) error {
	_, err := to.Post(ctx, "application/json", lokiStreams(batch))
	if response, is := errors.AsType[*otlp.Error](err); is && response.Status == http.StatusBadRequest {
		if refused := lokiRefused(response.Body, batch); refused > 0 {
			return &partial{error: err, refused: refused}
		}
	}
	return err
}

var (
	lokiIgnored = regexp.MustCompile(`total ignored: (\d{1,9}) out of`)
	lokiTooLong = regexp.MustCompile(`(?i)max entry size(?: '(\d{1,9})')?`)
)

// lokiMaxLine is the default of Loki's max_line_size.
const lokiMaxLine = 256 << 10

// lokiRefused returns how many entries a message is about, 0 if it does not say.
func lokiRefused(message []byte, batch []entry) (n int) {
	for _, m := range lokiIgnored.FindAllSubmatch(message, -1) { // one for each stream
		ignored, _ := strconv.Atoi(string(m[1])) // digits
		n += ignored
	}
	if m := lokiTooLong.FindSubmatch(message); m != nil {
		limit, err := strconv.Atoi(string(m[1]))
		if err != nil {
			limit = lokiMaxLine
		}
		for _, e := range batch {
			if len(e.text) > limit {
				n++
			}
		}
	}
	return min(n, len(batch))
}

func withPath(addrs []string, path string) []string {
	urls := make([]string, len(addrs))
	for i, addr := range addrs {
		urls[i] = strings.TrimSuffix(addr, "/") + path
	}
	return urls
}

// lokiStreams writes a stream for each set of labels. An entry has the time of its request's end, because Loki refuses
// one that is an hour older than the newest of its stream.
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
		s.Values = append(s.Values, [2]string{strconv.FormatInt(e.end.UnixNano(), 10), string(e.text)})
	}
	return encode(object{"streams": streams})
}
