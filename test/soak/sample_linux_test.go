package main

import (
	"os"
	"path/filepath"
	"testing"
)

func TestNewLogBytes(t *testing.T) {
	const (
		steady = `{"route":"steady","status":200}` + "\n"
		tenant = `{"route":"public-1","status":200}` + "\n"
		event  = `msg="listener bound"` + "\n"
	)
	p := &process{log: filepath.Join(t.TempDir(), "log")}
	var text string
	for _, step := range []struct {
		name, appended string
		want           int
	}{
		{"events and tenants' requests count", event + steady + tenant, len(event + tenant)},
		{"a line counts once", "", 0},
		{"an incomplete line waits", event + steady[:5], len(event)},
		{"it is judged when complete", steady[5:] + tenant, len(tenant)},
	} {
		text += step.appended
		if err := os.WriteFile(p.log, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := p.newLogBytes(); err != nil || got != float64(step.want) {
			t.Errorf("%s: got %v, %v; want %d", step.name, got, err, step.want)
		}
	}
}
