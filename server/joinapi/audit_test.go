package joinapi

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/join"
)

func TestAudit_OneTokenCannotFillTheRecords(t *testing.T) {
	now := time.Now()
	var records []string
	s := New(Config{Lifetime: time.Hour, Now: func() time.Time { return now }, Audit: func(_ context.Context, _, _, detail string, _ error) {
		records = append(records, detail)
	}})
	check := func(what, token string, ids, want int) {
		records = nil
		for i := range 2000 {
			s.audit(t.Context(), join.Subject{ID: strconv.Itoa(i % ids), Group: "g"}, token, nil)
		}
		if len(records) != want {
			t.Errorf("%s: %d records, want %d", what, len(records), want)
		}
	}
	check("one id", "a", 1, 1)
	check("many ids", "b", 2000, 1000)
	if last := records[len(records)-1]; !strings.Contains(last, "server's log") {
		t.Errorf("the last record does not say where the others are: %s", last)
	}
	check("another token", "c", 1, 1)
	now = now.Add(24 * time.Hour)
	check("the next day", "b", 1, 1)
}
