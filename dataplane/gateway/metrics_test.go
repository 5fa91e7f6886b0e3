package gateway

import (
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	apikeyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/api_key_auth/v3"

	"github.com/musterhq/muster/internal/testwait"
)

// seriesLab has the routes /a and /b with a node each, the consumers ann and bob, and a counter.
type seriesLab struct {
	*lab
	counter *metric
	now     time.Time
}

func keysOf(clients ...string) named {
	keys := &apikeyv3.ApiKeyAuth{}
	for _, client := range clients {
		keys.Credentials = append(keys.Credentials, &apikeyv3.Credential{Key: client, Client: client})
	}
	return res("key-auth", &corev3.TypedExtensionConfig{Name: "key-auth", TypedConfig: pack(keys)})
}

func newSeriesLab(t *testing.T) *seriesLab {
	t.Helper()
	l := &seriesLab{now: time.Now(), lab: newLab(t, slices.Concat(edsCluster("a", "127.0.0.1:1"), edsCluster("b", "127.0.0.2:1"),
		[]named{catchAll(to("/a", "a"), to("/b", "b")), keysOf("ann", "bob HS256 0 key")})...)}
	l.counter = l.metric("formats")
	return l
}

func (l *seriesLab) metric(formats string) *metric {
	l.Helper()
	m, err := l.gw.metrics.get("requests", []string{"route", "consumer", "node"}, formats, false)
	if err != nil {
		l.Fatal(err)
	}
	return m
}

func (l *seriesLab) count(labels string) {
	l.gw.metrics.count(l.counter, strings.Split(labels, ","), 1, l.gw.table.Load(), l.now)
}

// after returns the values of a metric that a sweep leaves after some time.
func (l *seriesLab) after(d time.Duration, scraping bool, name string) (values []float64) {
	l.Helper()
	l.now = l.now.Add(d)
	l.gw.metrics.sweep(l.gw.table.Load(), l.now, scraping)
	families, err := l.gw.metrics.registry.Gather()
	if err != nil {
		l.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == name {
				values = append(values, m.GetCounter().GetValue())
			}
		}
	}
	return values
}

func TestSeries_EndWithTheirObjects(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for _, c := range []struct {
		name, labels string
		change       []named
		idle         time.Duration
		stays        bool
	}{
		{"a quiet route", "/a,ann,127.0.0.1", nil, year, true},
		{"a consumer with a token", "/a,bob,", nil, year, true},
		{"no route", ",,", []named{gone("muster/*", &routev3.VirtualHost{})}, year, true},
		{"a node without the label route", ",,127.0.0.2", nil, year, true},
		{"a deleted route", "/a,,", []named{catchAll(to("/b", "b"))}, lastScrape, false},
		{"a deleted route before its last scrape", "/a,,", []named{catchAll(to("/b", "b"))}, time.Second, true},
		{"a deleted consumer", "/a,ann,", []named{keysOf("bob")}, lastScrape, false},
		{"an address that another upstream has now", "/a,,127.0.0.1", []named{assignmentOf("a", "127.0.0.3:1"), assignmentOf("b", "127.0.0.1:1")}, lastScrape, false},
		{"a route with another upstream", "/a,,127.0.0.1", []named{catchAll(to("/a", "b"))}, lastScrape, false},
		{"a foreign consumer", "/a,eve,", nil, time.Hour - time.Second, true},
		{"an idle foreign consumer", "/a,eve,", nil, time.Hour, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := newSeriesLab(t)
			l.count(c.labels)
			l.apply(c.change...)
			if got := l.after(c.idle, false, "requests"); (len(got) == 1) != c.stays {
				t.Errorf("the series are %v", got)
			}
		})
	}
}

func TestSeries_LastCountsAreScrapedOnce(t *testing.T) {
	l := newSeriesLab(t)
	l.count("/a,,")
	l.apply(catchAll(to("/b", "b")))
	if first, second := l.after(0, true, "requests"), l.after(0, true, "requests"); len(first) != 1 || len(second) != 0 {
		t.Errorf("the scrapes have %v and %v", first, second)
	}
}

func TestSeries_AreLimited(t *testing.T) {
	l := newSeriesLab(t)
	l.gw.metrics.maxSeries = 1
	for _, labels := range []string{"/a,,", "/b,,", "/a,,", "/b,,"} {
		l.count(labels)
	}
	if got, lost := l.after(0, true, "requests"), l.after(0, true, "envoy_server_stats_overflow_counter"); !slices.Equal(got, []float64{2}) || !slices.Equal(lost, []float64{2}) {
		t.Errorf("counted %v, and %v as overflow", got, lost)
	}
	l.metric("other formats")
	l.count("/b,,")
	if got := l.after(0, true, "requests"); !slices.Equal(got, []float64{1}) {
		t.Errorf("after a change of the labels: %v", got)
	}
}

func TestWriters_EndWithTheirLastUser(t *testing.T) {
	var w writers
	kept, n := w.get("kept", io.Discard, nil), 0
	testwait.Until(t, "unused writers are dropped", func() bool {
		for range 10 {
			n++
			w.get(fmt.Sprint(n), io.Discard, nil)
		}
		runtime.GC()
		w.get(fmt.Sprint(-n), io.Discard, nil)
		return len(w.all) == 2
	})
	if w.get("kept", io.Discard, nil) != kept {
		t.Error("a writer that is in use was replaced")
	}
}

func TestWildcardDescriptors_DoNotKeepLongValues(t *testing.T) {
	w, long := newWildcardDescriptors(&bucket{now: time.Now}, 10), strings.Repeat("x", 60_000)
	first := w.bucket(long + "a")
	if w.bucket(long+"a") != first || w.bucket(long+"b") == first {
		t.Error("long values are not told apart")
	}
	for key := range w.buckets {
		if len(key) > 32 {
			t.Errorf("a key has %d bytes", len(key))
		}
	}
}
