package supervisor

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/internal/logqueue"
)

func TestEnvoyOutput_SendsEachLineToItsFile(t *testing.T) {
	for _, c := range []struct{ line, file, want string }{
		{`{"a":1,"muster.file":"a.log","z":2}`, "a.log", `{"a":1,"z":2}`},
		{`{"muster.file":"a.log","z":2}`, "a.log", `{"z":2}`},
		{`{"a":1,"muster.file":"a.log"}`, "a.log", `{"a":1}`},
		{`{"muster.file":"a.log"}`, "a.log", `{}`},
		{`{"a":",\"muster.file\":\"b.log\"","muster.file":"a.log"}`, "a.log", `{"a":",\"muster.file\":\"b.log\""}`},
		{line: `{"user_agent":"{\"muster.file\":\"a.log\"}"}`},
		{line: `{"a\"muster.file":"a.log"}`},
		{line: `{"muster.file":"../a.log"}`},
		{line: `{"muster.file":"b/a.log"}`},
		{line: `{"muster.file":".."}`},
		{line: `{"muster.file":""}`},
		{line: `plain text`},
	} {
		var printed output
		dir := t.TempDir()
		o := newEnvoyOutput(Config{Output: &printed, LogDir: dir, Logs: new(logqueue.Set)})
		o.route([]byte("first\n" + c.line + "\n"))
		o.flush()
		want, wantFiles := "first\n"+c.line+"\n", 0
		if c.file != "" {
			want, wantFiles = "first\n", 1
			if got, err := os.ReadFile(filepath.Join(dir, c.file)); string(got) != c.want+"\n" {
				t.Errorf("%s: the file has %q: %v", c.line, got, err)
			}
		}
		if files, _ := os.ReadDir(dir); printed.b.String() != want || len(files) != wantFiles {
			t.Errorf("%s: it has printed %q, and written %v", c.line, printed.b.String(), files)
		}
	}
}

func TestEnvoyOutput_KeepsTheLinesOfTwoEnvoysApart(t *testing.T) {
	var printed output
	o := newEnvoyOutput(Config{Output: &printed, Logs: new(logqueue.Set)})
	var old, successor exec.Cmd
	detachOld, detachSuccessor := o.attach(&old), o.attach(&successor)
	fmt.Fprint(old.Stdout, "old ")
	fmt.Fprint(old.Stderr, "own ")
	fmt.Fprint(successor.Stdout, "new line\n{cut")
	fmt.Fprint(old.Stdout, "line\n")
	fmt.Fprint(old.Stderr, "message")
	detachOld()
	detachSuccessor()
	o.flush()
	if got := printed.b.String(); got != "new line\nold line\nown message\n" || o.stdout.Dropped() != 1 {
		t.Errorf("it has printed %q, and dropped %d lines", got, o.stdout.Dropped())
	}
}

func TestOverloaded_NamesTheBufferOfLogs(t *testing.T) {
	var gauges atomic.Value
	s := withAdmin(t, Config{}, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, gauges.Load()) })
	for _, c := range []struct {
		buffered, shedding int
		failing            bool
		cause              string
	}{
		{buffered: 70_000},
		{buffered: 70_000, shedding: 1, cause: "raise --max-heap"},
		{buffered: 50 << 20, shedding: 1, failing: true, cause: bufferedGauge},
		{buffered: 50 << 20, failing: true},
		{},
	} {
		gauges.Store(fmt.Sprintf("%s: %d\n%s: %d\n", bufferedGauge, c.buffered, sheddingGauge, c.shedding))
		s.checkOverload(t.Context())
		o, overloaded := s.Overloaded()
		if failing := s.FailingLogBuffer(); (len(failing) > 0) != c.failing || overloaded != (c.cause != "") || !strings.Contains(o.Cause, c.cause) {
			t.Errorf("%+v: the cause is %q, and these fail: %v", c, o.Cause, failing)
		}
	}
}
