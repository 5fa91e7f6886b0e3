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
	s := c.store(in, time.Second, header, withPath(c.Addrs, "/_bulk"), bulkIndex)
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

// bulkIndex sends a batch, and finds the entries that were not indexed: the status of the response is 200 even so.
//
// An index learns its fields and their types from entries. So the parameters and headers of one client can make it reject those
// of all others, or use up its limit of fields. A rejected entry is therefore sent once more without them.
func bulkIndex(ctx context.Context, to otlp.Target, batch []entry) error {
	results, err := bulk(ctx, to, batch)
	if err != nil {
		return err
	}
	var reduced []entry
	var positions []int
	for i, result := range results {
		if e := batch[i]; result.Status == http.StatusBadRequest {
			if e.text = withoutClientFields(e.text); e.text != nil {
				reduced, positions = append(reduced, e), append(positions, i)
			}
		}
	}
	if len(reduced) > 0 {
		second, err := bulk(ctx, to, reduced)
		for i, position := range positions {
			if err == nil {
				results[position] = second[i]
			} else {
				results[position].Status = http.StatusServiceUnavailable // only these entries are retried
			}
		}
	}
	rest := &partial{}
	for i, result := range results {
		switch {
		case result.Status < 300:
			continue
		case result.Status == http.StatusTooManyRequests || result.Status >= 500:
			rest.again = append(rest.again, batch[i])
		default:
			rest.refused++
		}
		rest.error = fmt.Errorf("entries were not indexed: %d %.100s", result.Status, result.Error.Type)
	}
	if rest.error == nil {
		return nil
	}
	return rest
}

// bulkResult is what became of an entry. The status of one that was indexed may be 0.
type bulkResult struct {
	Status int
	Error  struct{ Type string } // its reason quotes the entry
}

// bulk sends entries, and returns a result for each.
func bulk(ctx context.Context, to otlp.Target, batch []entry) ([]bulkResult, error) {
	body, err := to.Post(ctx, "application/x-ndjson", lines(batch))
	if err != nil {
		return nil, err
	}
	var response struct {
		Errors bool
		Items  []struct{ Create bulkResult }
	}
	if json.Unmarshal(body, &response) != nil || (response.Errors && len(response.Items) != len(batch)) {
		return nil, errors.New("the response is not a bulk API response")
	}
	results := make([]bulkResult, len(batch))
	if response.Errors {
		for i, item := range response.Items {
			results[i] = item.Create
		}
	}
	return results, nil
}

// withoutClientFields returns a default entry without the objects whose names clients choose, and nil for any other entry.
func withoutClientFields(text []byte) []byte {
	fields, _ := decode(text).(object)
	request, _ := fields["request"].(object)
	if _, is := request["querystring"].(object); !is {
		return nil
	}
	response, _ := fields["response"].(object)
	delete(request, "querystring")
	delete(request, "headers")
	delete(response, "headers")
	return encode(fields)
}
