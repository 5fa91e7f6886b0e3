package loggers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"time"

	"github.com/musterhq/muster/internal/otlp"
)

type elasticsearchLogger struct {
	httpConfig
	Addr  string   `json:"endpoint_addr"`
	Addrs []string `json:"endpoint_addrs"`
	Field struct{ Index string }
	Auth  *struct{ Username, Password string }
}

func (c *elasticsearchLogger) open(in surroundings) store {
	if c.Addr != "" {
		c.Addrs = []string{c.Addr}
	}
	header := c.header()
	if c.Auth != nil && header["Authorization"] == nil {
		(&http.Request{Header: header}).SetBasicAuth(c.Auth.Username, c.Auth.Password)
	}
	s := c.store(in, time.Second, header, withPath(c.Addrs, "/_bulk"), func(ctx context.Context, to otlp.Target, batch []entry) error {
		answer, err := to.Post(ctx, "application/x-ndjson", lines(batch))
		if err != nil {
			return err
		}
		return checkBulk(answer, batch)
	})
	// Data streams accept only create. Without an ID it does the same as index in other indexes.
	s.head = func(v *view) string {
		return `{"create":{"_index":` + string(encode(v.expand(withDate(c.Field.Index, v.Start.UTC())))) + "}}\n"
	}
	stream := dataStream.MatchString(c.Field.Index)
	s.text = func(v *view, f formats) []byte {
		fields := v.entry(f)
		if fields["@timestamp"] == nil && (stream || len(f.Format) == 0) {
			fields["@timestamp"] = v.Start.UTC().Format("2006-01-02T15:04:05.000Z")
		}
		return encode(fields)
	}
	return s
}

// dataStream matches the names that Elasticsearch makes data streams by default. These require @timestamp.
var dataStream = regexp.MustCompile(`^logs-.*-`)

var (
	dateFormat = regexp.MustCompile(`\{[^}]*%[^}]*\}`)
	dateField  = regexp.MustCompile(`%[YymdHj]`)
	dateLayout = map[string]string{"%Y": "2006", "%y": "06", "%m": "01", "%d": "02", "%H": "15", "%j": "002"}
)

// withDate replaces formats such as {%Y.%m.%d}.
func withDate(index string, t time.Time) string {
	return dateFormat.ReplaceAllStringFunc(index, func(format string) string {
		return dateField.ReplaceAllStringFunc(format[1:len(format)-1], func(field string) string { return t.Format(dateLayout[field]) })
	})
}

// checkBulk finds the entries that were not indexed: the status of the response is 200 even so.
func checkBulk(answer []byte, batch []entry) error {
	var bulk struct {
		Errors bool
		Items  []struct {
			Create struct {
				Status int
				Error  struct{ Type string } // its reason quotes the entry
			}
		}
	}
	if json.Unmarshal(answer, &bulk) != nil || bulk.Errors && len(bulk.Items) != len(batch) {
		return errors.New("the response is not a bulk API response")
	}
	if !bulk.Errors {
		return nil
	}
	rest := &partial{error: errors.New("entries were not indexed")}
	for i, item := range bulk.Items {
		switch status := item.Create.Status; {
		case status < 300:
			continue
		case status == http.StatusTooManyRequests || status >= 500:
			rest.again = append(rest.again, batch[i])
		default:
			rest.refused++
		}
		rest.error = fmt.Errorf("entries were not indexed: %d %.100s", item.Create.Status, item.Create.Error.Type)
	}
	return rest
}
