package behaviour

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/musterhq/muster/cmd/muster/cli"
)

var (
	// convertComment marks a configuration in the format of another gateway.
	convertComment = regexp.MustCompile(`(?m)^# convert$`)
	serviceName    = regexp.MustCompile(`[a-z0-9.-]+\.svc\.cluster\.local`)
)

// converted returns what muster convert writes for a configuration. The cases for Kong expect what Kong 3.9 does.
func converted(config string) (string, error) {
	var out, notes strings.Builder
	code := cli.Run(context.Background(), []string{"convert", "-", "--old-kong-defaults"}, cli.Env{
		Stdin: strings.NewReader(config), Stdout: &out, Stderr: &notes, Now: time.Now,
		LookupEnv: func(string) (string, bool) { return "", false },
	})
	if code != 0 {
		return "", fmt.Errorf("muster convert: exit code %d: %s", code, &notes)
	}
	if Drains(config) {
		out.WriteString("# drains: as the source says\n")
	}
	return serviceName.ReplaceAllString(out.String(), "127.0.0.1"), nil
}
