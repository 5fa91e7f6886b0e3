package behaviour

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

// metricsDelay bounds how late metrics may be: Envoy adds up histograms every 5 s.
const metricsDelay = 8 * time.Second

// compareMetrics compares metrics, each written as `name{label="value"}`: the sum of those that
// have these labels, less what they were before.
func (e Expect) compareMetrics(ctx context.Context, url, before string) error {
	for deadline := time.Now().Add(metricsDelay); len(e.Metrics) > 0; {
		text, err := get(ctx, url)
		if err != nil {
			return err
		}
		var problems []error
		for metric, want := range e.Metrics {
			if got := sum(text, metric) - sum(before, metric); got != want {
				problems = append(problems, fmt.Errorf("%s is %v, want %v", metric, got, want))
			}
		}
		if len(problems) == 0 || time.Now().After(deadline) {
			return errors.Join(problems...)
		}
		if !sleep.For(ctx, 100*time.Millisecond) {
			return ctx.Err()
		}
	}
	return nil
}

// Metrics reads metrics, each written as in Expect.Metrics.
func Metrics(ctx context.Context, url string, metrics ...string) (values []float64, err error) {
	text, err := get(ctx, url)
	for _, metric := range metrics {
		values = append(values, sum(text, metric))
	}
	return values, err
}

func get(ctx context.Context, url string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return string(body), err
}

func sum(text, metric string) float64 {
	name, labels, _ := strings.Cut(strings.TrimSuffix(metric, "}"), "{")
	total := 0.0
	for line := range strings.Lines(text) {
		series, value, labelled := strings.Cut(strings.TrimSpace(line), "} ")
		if !labelled {
			series, value, _ = strings.Cut(series, " ")
		}
		of, have, _ := strings.Cut(series, "{")
		matches := of == name
		for label := range strings.SplitSeq(labels, ",") {
			matches = matches && strings.Contains(","+have+",", ","+label+",")
		}
		if n, err := strconv.ParseFloat(value, 64); matches && err == nil {
			total += n
		}
	}
	return total
}
