package behaviour

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

// logReader compares the first line that a data plane logs after it was made.
type logReader struct {
	file  string
	want  map[string]*string
	begin int
}

func newLogReader(file string, want map[string]*string) *logReader {
	if want == nil {
		return &logReader{}
	}
	text, _ := os.ReadFile(file) // not there before the first line
	return &logReader{file, want, len(text)}
}

// logDelay bounds how late a line may come.
const logDelay = 5 * time.Second

func (l *logReader) compare(ctx context.Context) error {
	if l.want == nil {
		return nil
	}
	for deadline := time.Now().Add(logDelay); ; {
		text, err := os.ReadFile(l.file)
		if err != nil {
			return err
		}
		if line, _, whole := bytes.Cut(text[min(l.begin, len(text)):], []byte("\n")); whole {
			return l.compareLine(line)
		}
		if time.Now().After(deadline) {
			return errors.New("the request was not logged")
		}
		if !sleep.For(ctx, 20*time.Millisecond) {
			return ctx.Err()
		}
	}
}

func (l *logReader) compareLine(line []byte) error {
	decoder := json.NewDecoder(bytes.NewReader(line))
	decoder.UseNumber()
	var fields map[string]any
	if err := decoder.Decode(&fields); err != nil {
		return fmt.Errorf("logged %q: %w", line, err)
	}
	var d differences
	for name, want := range l.want {
		value := fields[name]
		d.header("logged."+name, fmt.Sprint(value), value != nil, want)
	}
	if len(d) == 0 {
		return nil
	}
	slices.Sort(d)
	return fmt.Errorf("%s\n  the line: %s", d, line)
}
