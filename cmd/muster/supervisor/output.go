package supervisor

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/musterhq/muster/internal/logqueue"
	"github.com/musterhq/muster/wire"
)

// envoyOutput takes what Envoys print. Envoy keeps its logs in memory without a bound while their destination does not take them,
// and at its heap limit refuses all requests. So it writes only to pipes that are always read.
type envoyOutput struct {
	stdout *logqueue.Queue
	files  *logqueue.Queue // nil without a directory for logs
}

func newEnvoyOutput(cfg Config) envoyOutput {
	o := envoyOutput{stdout: cfg.Logs.Stream(logqueue.Stdout, cfg.Output)}
	if cfg.LogDir != "" {
		o.files = cfg.Logs.Directory(cfg.LogDir, func(name string, flag int, perm os.FileMode) (*os.File, error) {
			return os.OpenFile(filepath.Join(cfg.LogDir, name), flag, perm)
		})
	}
	return o
}

// attach gives a command its own pipes, so that its lines do not mix with those of another Envoy in a hot restart.
// Call the result after the command's Wait.
func (o envoyOutput) attach(cmd *exec.Cmd) (detach func()) {
	stdout, stderr := logqueue.NewSplitter(o.stdout, o.route), logqueue.NewSplitter(o.stdout, o.print)
	cmd.Stdout, cmd.Stderr = stdout, stderr
	return func() {
		stdout.Close()
		stderr.Close()
	}
}

func (o envoyOutput) print(lines []byte) { o.stdout.Add("", lines) }

// route sends the lines that name a file there, and prints the others.
func (o envoyOutput) route(lines []byte) {
	if o.files == nil {
		o.print(lines)
		return
	}
	var plain []byte
	for line := range bytes.Lines(lines) {
		file, before, after := cutFile(line)
		if file == "" {
			o.print(line)
			continue
		}
		plain = append(append(plain[:0], before...), after...)
		o.files.Add(file, plain)
	}
}

func (o envoyOutput) flush() {
	o.stdout.Flush()
	if o.files != nil {
		o.files.Flush()
	}
}

// cutFile returns the value of wire.LogFileField in a line of JSON, and the line around that field. file is empty if the
// line has none, or names no file directly in the directory. No text of a request can imitate the field, because its
// quotation marks would be escaped.
func cutFile(line []byte) (file string, before, after []byte) {
	before, rest, found := bytes.Cut(line, []byte(`"`+wire.LogFileField+`":"`))
	if !found {
		return "", nil, nil
	}
	name, after, found := bytes.Cut(rest, []byte(`"`))
	file = string(name)
	if !found || !filepath.IsLocal(file) || filepath.Base(file) != file {
		return "", nil, nil
	}
	switch {
	case bytes.HasSuffix(before, []byte(",")):
		return file, before[:len(before)-1], after
	case bytes.HasSuffix(before, []byte("{")):
		return file, before, bytes.TrimPrefix(after, []byte(","))
	}
	return "", nil, nil
}
