package quiet

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestLog_RepeatsARecordEveryTenMinutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		var l Log
		to := slog.New(slog.NewTextHandler(&out, nil))
		for range 3600 {
			l.Warn(to, "refused", "server", "a")
			l.Error(to, "refused", "server", "b")
			time.Sleep(time.Second)
		}
		l.Warn(to, "refused", "server", "a")
		l.Reset()
		l.Warn(to, "refused", "server", "a")
		if a, b := strings.Count(out.String(), "server=a"), strings.Count(out.String(), "server=b"); a != 8 || b != 6 {
			t.Errorf("%d and %d records, want 8 and 6", a, b)
		}
	})
}
