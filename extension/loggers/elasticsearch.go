package loggers

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"time"
)

type elasticsearchLogger struct {
	httpConfig
	Addr  string   `json:"endpoint_addr"`
	Addrs []string `json:"endpoint_addrs"`
	Field struct{ Index string }
	Auth  *struct{ Username, Password string }
}

func (c *elasticsearchLogger) open(*origin) store {
	if c.Addr != "" {
		c.Addrs = []string{c.Addr}
	}
	p := c.poster("application/x-ndjson", withPath(c.Addrs, "/_bulk")...)
	if c.Auth != nil && p.header["Authorization"] == nil {
		(&http.Request{Header: p.header}).SetBasicAuth(c.Auth.Username, c.Auth.Password)
	}
	s := p.store(duration(c.Timeout, time.Second), lines, checkBulk)
	s.head = func(v *view) string {
		return `{"index":{"_index":` + string(encode(v.expand(withDate(c.Field.Index, v.Start.UTC())))) + "}}\n"
	}
	return s
}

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
			Index struct {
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
		switch status := item.Index.Status; {
		case status < 300:
			continue
		case status == http.StatusTooManyRequests || status >= 500:
			rest.again = append(rest.again, batch[i])
		default:
			rest.refused++
		}
		rest.error = fmt.Errorf("entries were not indexed: %d %.100s", item.Index.Status, item.Index.Error.Type)
	}
	return rest
}
