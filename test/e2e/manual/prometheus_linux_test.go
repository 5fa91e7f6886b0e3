//go:build production

package manual

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"
)

var (
	duration = regexp.MustCompile(`\b\d+(?:ms|[smhd])\b`)
	// horizon is the one duration that PromQL takes as a number of seconds.
	horizon = regexp.MustCompile(`(predict_linear\([^,]+, )(\d+)`)
)

// shortened returns the cube root of a duration in seconds, which keeps the order of durations: a scrape interval of
// 15 seconds becomes 2.5, five minutes become 6.7, and a day 44. A constant factor would leave a day too long, or a minute too short.
func shortened(d time.Duration) time.Duration {
	return time.Duration(math.Cbrt(d.Seconds()) * float64(time.Second))
}

func parseDuration(text string) time.Duration {
	d, _ := model.ParseDuration(text) // it has matched the pattern
	return time.Duration(d)
}

// shorten replaces every duration in rules or a configuration, and changes nothing else.
func shorten(text string) string {
	text = duration.ReplaceAllStringFunc(text, func(d string) string { return fmt.Sprintf("%dms", shortened(parseDuration(d)).Milliseconds()) })
	return horizon.ReplaceAllStringFunc(text, func(call string) string {
		m := horizon.FindStringSubmatch(call)
		return fmt.Sprintf("%s%.1f", m[1], shortened(parseDuration(m[2]+"s")).Seconds())
	})
}

// prometheus is a Prometheus on the workstation.
type prometheus struct {
	*lab
	url      string
	rules    string // shortened
	interval time.Duration
}

// startPrometheus follows the monitoring page, with the rules of the installed package.
func (l *lab) startPrometheus() prometheus {
	l.Helper()
	l.followOnHosts(monitoringPage)
	for _, file := range []string{"muster.key", "muster-ca.pem"} {
		l.copy("a", file, "workstation", file)
	}
	_, config, _ := strings.Cut(read(l.T, monitoringPage), "```yaml\n")
	config, _, _ = strings.Cut(config, "```")
	config = shorten(config)
	p := prometheus{
		lab: l, url: "http://" + l.address("workstation") + ":9090", interval: parseDuration(duration.FindString(config)),
		rules: shorten(l.must("workstation", "cat /usr/share/doc/muster/examples/alerts.yaml")),
	}
	for file, text := range map[string]string{"prometheus.yml": config, "alerts.yaml": p.rules} {
		l.must("workstation", "cat >"+file+" <<'END'\n"+text+"\nEND")
	}
	l.must("workstation", "systemd-run --unit muster-prometheus --same-dir /mnt/prometheus")
	l.Cleanup(func() { _, _ = l.try("workstation", crashUnits) })
	l.until("workstation", "curl -fsS "+p.url+"/-/ready")
	return p
}

func (l *lab) address(host string) string {
	l.Helper()
	return strings.Fields(l.must(host, "grep ' "+host+"$' /etc/hosts"))[0]
}

// memory returns for how long the rule of an alert can keep firing without a present cause, or stay quiet despite one: the sum
// of its durations, and of a scrape and an evaluation.
func (p prometheus) memory(alert string) time.Duration {
	p.Helper()
	rule := regexp.MustCompile(`(?s)- alert: ` + alert + `\n.*?labels:`).FindString(p.rules)
	if rule == "" {
		p.Fatalf("there is no rule %s", alert)
	}
	sum := 2 * p.interval
	for _, d := range duration.FindAllString(rule, -1) {
		sum += parseDuration(d)
	}
	return sum
}

// get decodes the data of a response of the HTTP API.
func (p prometheus) get(path string, data any) {
	p.Helper()
	req, err := http.NewRequestWithContext(p.Context(), http.MethodGet, p.url+"/api/v1/"+path, nil)
	if err != nil {
		p.Fatal(err)
	}
	resp, err := (&http.Client{Timeout: time.Minute, Transport: &http.Transport{DisableKeepAlives: true}}).Do(req)
	if err != nil {
		p.Fatal(err)
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body) // a part does not decode
	if err := json.Unmarshal(body, &struct{ Data any }{data}); err != nil || resp.StatusCode != http.StatusOK {
		p.Fatalf("%s: %s: %v: %s", path, resp.Status, err, body)
	}
}

// firing returns since when each firing alert is active, by its name and what it is about, as in "MusterRelayOffline north-1".
func (p prometheus) firing() map[string]time.Time {
	p.Helper()
	var data struct {
		Groups []struct {
			Rules []struct {
				Name, LastError string
				Alerts          []struct {
					Labels, Annotations map[string]string
					State               string
					ActiveAt            time.Time
				}
			}
		}
	}
	p.get("rules", &data)
	all := map[string]time.Time{}
	for _, g := range data.Groups {
		for _, r := range g.Rules {
			if r.LastError != "" {
				p.Fatalf("%s: %s", r.Name, r.LastError)
			}
			for _, a := range r.Alerts {
				if a.Annotations["summary"] == "" || a.Annotations["runbook_url"] == "" {
					p.Fatalf("%s has the annotations %v", r.Name, a.Annotations)
				}
				host, _, _ := strings.Cut(a.Labels["instance"], ":")
				key := strings.TrimSpace(r.Name + " " + cmp.Or(a.Labels["relay"], a.Labels["upstream"], a.Labels["group"], host))
				if a.State == "firing" && a.ActiveAt.After(all[key]) {
					all[key] = a.ActiveAt
				}
			}
		}
	}
	return all
}

type panel struct {
	Title   string
	Targets []target
}

type target struct{ Expr, LegendFormat string }

// query returns a panel of one expression.
func query(expr, legend string) panel { return panel{Targets: []target{{expr, legend}}} }

// panels returns the panels of a dashboard in the installed package, by title.
func (p prometheus) panels(file string) map[string]panel {
	p.Helper()
	var dashboard struct{ Panels []panel }
	if err := json.Unmarshal([]byte(p.must("workstation", "cat /usr/share/doc/muster/examples/grafana/"+file)), &dashboard); err != nil {
		p.Fatalf("%s: %v", file, err)
	}
	all := map[string]panel{}
	for _, x := range dashboard.Panels {
		all[x.Title] = x
	}
	return all
}

// shown returns the present values of a panel by their legends, with Grafana's variables at their defaults.
func (p prometheus) shown(x panel) map[string]float64 {
	p.Helper()
	variables := strings.NewReplacer(`job="$job"`, `job="muster"`, "$job", ".*", "$group", ".*", "$instance", ".*", "$service", ".*",
		"$__rate_interval", model.Duration(4*p.interval).String())
	values := map[string]float64{}
	for _, t := range x.Targets {
		var data struct {
			Result []struct {
				Metric map[string]string
				Value  [2]any
			}
		}
		p.get("query?query="+url.QueryEscape(variables.Replace(t.Expr)), &data)
		for _, series := range data.Result {
			legend := t.LegendFormat
			for label, value := range series.Metric {
				legend = strings.ReplaceAll(legend, "{{"+label+"}}", value)
			}
			values[legend], _ = strconv.ParseFloat(fmt.Sprint(series.Value[1]), 64) // Prometheus wrote it
		}
	}
	return values
}
