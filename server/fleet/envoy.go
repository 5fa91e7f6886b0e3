package fleet

import (
	"fmt"
	"strings"
)

// patched maps the minor versions of Envoy 1.x to the patch release that fixes
// knownVulnerabilities. Newer minor versions do not have them, older ones get no fixes.
var patched = map[int]int{38: 4, 39: 1}

const (
	newestPatched        = 39
	vulnerabilitiesIn    = "known security vulnerabilities in Envoy "
	knownVulnerabilities = "CVE-2026-73551 (a path with /..; bypasses path rules) and CVE-2026-73552 (a negated regular expression accepts headers that are not UTF-8)"
)

// vulnerabilities returns a warning for an Envoy with vulnerabilities that a newer release fixes.
func vulnerabilities(userAgent string) []string {
	version, isEnvoy := strings.CutPrefix(userAgent, "envoy/")
	var major, minor, patch int
	if n, _ := fmt.Sscanf(version, "%d.%d.%d", &major, &minor, &patch); !isEnvoy || n < 3 || major != 1 || minor > newestPatched {
		return nil
	}
	since, supported := patched[minor]
	if supported && patch >= since {
		return nil
	}
	if !supported {
		minor, since = newestPatched, patched[newestPatched]
	}
	return []string{fmt.Sprintf("%s%s: %s; upgrade to 1.%d.%d or newer", vulnerabilitiesIn, version, knownVulnerabilities, minor, since)}
}

func isVulnerability(warning string) bool { return strings.HasPrefix(warning, vulnerabilitiesIn) }
