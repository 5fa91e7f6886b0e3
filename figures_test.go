package muster_test

import (
	"math"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const (
	benchReport     = "bench/README.md"
	chaosReport     = "test/chaos/README.md"
	performancePage = "docs/explanation/performance.md"
	dataPlanesPage  = "docs/operate/data-planes.md"

	numberPattern = `\d[\d,]*(?:\.\d+)?`
	unitPattern   = `(?:µs|ms|s|KB|MB|GB)\b`
)

var (
	quantityText = regexp.MustCompile(`(` + numberPattern + `)(?: (` + unitPattern + `))?`)
	// measurement matches the text that must have a source: a time, a size, a rate or a ratio.
	measurement = regexp.MustCompile(numberPattern + ` (?:` + unitPattern + `|times\b|writes per second|minutes?\b|faults\b)`)
	unitSizes   = map[string]float64{"": 1, "µs": 1e-6, "ms": 1e-3, "s": 1, "KB": 1 << 10, "MB": 1 << 20, "GB": 1 << 30}
)

// quantity is a number as a page prints it, in seconds, bytes or without a unit.
type quantity struct {
	value float64
	// precision is the value of its last digit. Trailing zeros of an integer count only within its first two digits.
	precision float64
}

func parseQuantity(number, unit string) quantity {
	digits := strings.ReplaceAll(number, ",", "")
	value, _ := strconv.ParseFloat(digits, 64) // numberPattern has matched it
	whole, fraction, _ := strings.Cut(digits, ".")
	exponent := -len(fraction)
	if fraction == "" {
		exponent = max(0, len(whole)-max(2, len(strings.TrimRight(whole, "0"))))
	}
	return quantity{value * unitSizes[unit], math.Pow10(exponent) * unitSizes[unit]}
}

func (q quantity) isRounded(exact float64) bool { return math.Abs(q.value-exact) <= q.precision*0.5001 }

func TestQuantity_IsRounded(t *testing.T) {
	for _, c := range []struct {
		number, unit string
		exact        float64
		want         bool
	}{
		{"4.6", "s", 4.575, true}, {"4.6", "s", 4.54, false}, {"46", "ms", 0.0464, true}, {"46", "s", 0.046, false},
		{"400", "MB", 398 << 20, true}, {"400", "MB", 375 << 20, false}, {"1,450", "", 1453, true}, {"1,450", "", 421, false},
	} {
		if got := parseQuantity(c.number, c.unit).isRounded(c.exact); got != c.want {
			t.Errorf("%s %s for %v: got %t", c.number, c.unit, c.exact, got)
		}
	}
}

func readPage(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// tableNumbers returns the numbers in a column of the first table after a marker. row is the beginning of a row's
// first cell. The numbers of a cell are its median and then its range, which has the median's unit.
func tableNumbers(t *testing.T, file, marker, row, column string) (numbers []float64) {
	t.Helper()
	_, text, _ := strings.Cut(readPage(t, file), marker)
	_, text, _ = strings.Cut(text, "\n|")
	text, _, _ = strings.Cut(text, "\n\n")
	lines := strings.Split("|"+text, "\n")
	at := slices.Index(strings.Split(lines[0], "|"), " "+column+" ")
	for _, line := range lines[1:] {
		if at < 0 || !strings.HasPrefix(line, "| "+row) {
			continue
		}
		found := quantityText.FindAllStringSubmatch(strings.Split(line, "|")[at], -1)
		for _, q := range found {
			numbers = append(numbers, parseQuantity(q[1], found[0][2]).value)
		}
	}
	if len(numbers) == 0 {
		t.Fatalf("%s has no number in the row %q and the column %q after %q", file, row, column, marker)
	}
	return numbers
}

// figure is a phrase of a page, in which each # stands for a number with its unit.
type figure struct {
	phrase string
	values []float64
}

func citing(phrase string, values ...float64) figure { return figure{phrase, values} }

// checkFigures compares the figures with a page, and returns the page without their phrases.
func checkFigures(t *testing.T, file string, figures ...figure) string {
	t.Helper()
	page := strings.Join(strings.Fields(strings.ReplaceAll(readPage(t, file), "**", "")), " ")
	for _, f := range figures {
		found := regexp.MustCompile(strings.ReplaceAll(regexp.QuoteMeta(f.phrase), "#", quantityText.String())).FindStringSubmatch(page)
		if found == nil {
			t.Errorf("%s no longer says %q", file, f.phrase)
			continue
		}
		for i, want := range f.values {
			number, unit := found[1+2*i], found[2+2*i]
			if !parseQuantity(number, unit).isRounded(want) {
				t.Errorf("%s says %q, but the source of %s has %.4g %s", file, found[0], number, want/unitSizes[unit], unit)
			}
		}
		page = strings.Replace(page, found[0], "", 1)
	}
	return page
}

// The benchmarks rewrite their tables, but people copy figures from them into the manual.
func TestManual_FiguresMatchTheirSources(t *testing.T) {
	column := func(table, row, column string) []float64 {
		return tableNumbers(t, benchReport, "<!-- table "+table+" -->", row, column)
	}
	median := func(table, row, col string) float64 { return column(table, row, col)[0] }
	pause := func(fault string) float64 {
		return tableNumbers(t, chaosReport, "## How long writes pause", fault, "p50")[0]
	}
	const fleet, small = "100000 data planes", "10000 data planes"
	growth := func(row string) float64 { return median("tree", row, fleet) / median("tree", row, small) }
	run := regexp.MustCompile(`\*\*(\d+) faults, 0 violations\*\* in one run of (\d+) minutes`).FindStringSubmatch(readPage(t, chaosReport))
	if run == nil {
		t.Fatalf("%s has no run without violations", chaosReport)
	}
	faults, minutes := parseQuantity(run[1], "").value, parseQuantity(run[2], "").value

	lastACK := citing("to one resource # after it is published. go-control-plane takes #",
		median("B1", "Last ACK", "muster"), median("B1", "Last ACK", "go-control-plane"))
	lastDelivery := median("tree", "Last delivery", fleet)
	failover := column("B15", "Write pause", "muster")
	routeChange := median("B18", "Add a plugin to a route", "Envoy CPU")
	perRequest := func(proxy string) float64 { return median("proxies", proxy, "With JSON access log") }
	gatewayPlugins, envoyPlugins := column("plugins", "", "embedded gateway"), column("plugins", "", "Envoy and agent")

	readme := checkFigures(t, "README.md",
		lastACK,
		citing("the last one receives a change in #", lastDelivery),
		citing("under 100 writes per second, writes pause for # (the median; the longest pause was #)", failover[0], slices.Max(failover)),
		citing("A #-minute", minutes),
		citing("(# crashes", faults),
	)
	performance := checkFigures(t, performancePage,
		lastACK,
		citing("the last one receives a change after #", lastDelivery),
		citing("the server # times the CPU that it does with 10,000, and # times with `--wait`",
			growth("Server CPU per change, over"), growth("Server CPU per change with a wait")),
		citing("through the API in #, and # writes per second from 128 writers",
			median("B8", "Concurrency 1, p50 latency through the API", "muster"), median("B8", "Concurrency 128, throughput through the API", "muster")),
		citing("writes pause for #; the longest of five pauses was #. This is under load: 100 writes per second", failover[0], slices.Max(failover)),
		citing("the pause was # when the network isolated the leader, and # when its disk hung with a `disk_timeout` of 3 s",
			pause("leader cut off"), pause("leader's disk hung")),
		citing("A run of # minutes injected # faults", minutes, faults),
		citing("and 20 revisions | #", median("memory", "RSS", "muster")),
		citing("five services | #, and # of CPU to start", median("groups", "RSS after a restart", "muster"), median("groups", "CPU until the last", "muster")),
		citing("with mutual TLS | #", median("B4", "RSS per idle stream, 1000 streams, 10000 resources (mutual TLS)", "muster")),
		citing("100,000 data planes behind relays | #", median("tree", "Server RSS added", fleet)),
		citing("Relay | 10,000 data planes | #", median("tree", "RSS per relay", fleet)),
		citing("10,000 API keys | #", median("certificates", "Memory", "1000 certificates")),
		citing("with the access log | #", perRequest("Envoy with muster")),
		citing("The same request | #", perRequest("Embedded gateway")),
		citing("takes it # of CPU with 5,000 services", routeChange),
		citing("upstream node takes #, and a consumer's key #",
			median("B18", "Change an upstream node", "Envoy CPU"), median("B18", "Change a consumer's key", "Envoy CPU")),
		citing("per request # to # times", slices.Min(envoyPlugins), slices.Max(envoyPlugins)),
		// These have no table.
		citing("among 100 or 10,000 | 0.1 ms of CPU"),
		citing("about 3 KB of heap for each change"),
		citing("1,000 orders, about 5 minutes"),
	)
	for file, rest := range map[string]string{"README.md": readme, performancePage: performance} {
		if found := measurement.FindAllString(rest, -1); len(found) > 0 {
			t.Errorf("%s has the figures %q: add their sources to this test", file, found)
		}
	}
	checkFigures(t, dataPlanesPage,
		citing("relative to nginx | # | #", perRequest("Embedded gateway")/perRequest("nginx"), perRequest("Envoy with muster")/perRequest("nginx")),
		citing("multiply that by | # to # | # to #", slices.Min(gatewayPlugins), slices.Max(gatewayPlugins), slices.Min(envoyPlugins), slices.Max(envoyPlugins)),
		citing("saving it | #", routeChange),
	)
}
