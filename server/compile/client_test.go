package compile

import (
	"regexp"
	"strings"
	"testing"
)

func TestRemoveForged_PrivateHeadersAndNamesThatReadTheSame(t *testing.T) {
	re := regexp.MustCompile("^(?:" + removeForged(false).GetRemoveOnMatch().GetKeyMatcher().GetSafeRegex().GetRegex() + ")$")
	for name, want := range map[string]bool{
		"x_forwarded_for": true, "x-forwarded_for": true, "x_forwarded-for": true, "x.forwarded~for": true, "x_muster_hide": true, "x-muster_hide": true,
		"x_consumer_custom_id": true, "x-consumer-custom_id": true, "x-consumer_custom-id": true, "x-envoy-external_address": true, "x-real_ip": true,
		"x-muster-client": true, "x-muster-key-bearer": true, "x-consumer-custom-id": true, "x-forwarded-host": true, "x-mustering": false,
		"x-forwarded-for": false, "x-forwarded-proto": false, "x-real-ip": false, "x_forwarded": false, "x_forwarded_fort": false, "x_other": false, "user_agent": false,
	} {
		if re.MatchString(name) != want {
			t.Errorf("%s: %v", name, !want)
		}
	}
	if n := strings.Count(re.String(), ""); n > 700 {
		t.Errorf("it has %d characters", n)
	}
}
