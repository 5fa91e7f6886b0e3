//go:build e2e

package e2e

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/redisserver"
)

// TestUpgrade_BehaviourAtLevel3 runs the behaviour cases in groups of level 3, which are compiled like those
// of level 2. It leaves out the cases for which the server names a higher level, in an error or a warning.
func TestUpgrade_BehaviourAtLevel3(t *testing.T) {
	s := newSiteHere(t)
	s.level = level.Third
	s.group(t, "trial")
	all := loadCases(t)
	cases := slices.DeleteFunc(slices.Clone(all), func(c *behaviour.Case) bool {
		return slices.Contains(slices.Concat(fixedAtLevel4(), fixedAtLevel5(), fixedAtLevel6()), c.Name) || hasOwnersSideBySide(c) || s.namesALevel(t, c)
	})
	if len(cases) < len(all)*2/3 {
		t.Errorf("only %d of %d cases are for level 3", len(cases), len(all))
	}
	for _, c := range cases {
		for i, step := range c.Steps {
			c.Steps[i].Expect = *cmp.Or(step.BelowLevel5, step.BelowLevel6, step.BelowLevel7, &step.Expect)
		}
	}
	runCasesAt(t, s, cases, configuredFirst)
}

// TestUpgrade_BehaviourAtLevel5 runs the behaviour cases that say what groups below level 6 or 7 give.
func TestUpgrade_BehaviourAtLevel5(t *testing.T) {
	s := newSiteHere(t)
	s.level = level.Fifth
	cases := slices.DeleteFunc(loadCases(t), func(c *behaviour.Case) bool {
		return !slices.ContainsFunc(c.Steps, func(step behaviour.Step) bool { return cmp.Or(step.BelowLevel6, step.BelowLevel7) != nil })
	})
	for _, c := range cases {
		for i, step := range c.Steps {
			c.Steps[i].Expect = *cmp.Or(step.BelowLevel6, step.BelowLevel7, &step.Expect)
		}
	}
	runCasesAt(t, s, cases, configuredFirst)
}

// fixedAtLevel4 lists the cases whose configuration is valid at level 3, and whose result needs level 4.
func fixedAtLevel4() []string {
	return []string{
		"agent_response_filters", "multi_auth_order", "response_rewrite_global", // the order of plugins
		"basic_auth", "multi_auth", // the word Basic in any case
		"error_bad_escape_before_guards",                                                 // an expression that older gateways reject
		"gzip_ranges_and_types", "methods_custom", "request_oddities", "upgrade_offered", // fields that older gateways reject
		"openid_login_unauth_action", "openid_login_unfinished", // the cookies of unfinished logins
		"openid_login_expired_id_token", // a new login after a refresh without an ID token
		"referer_restriction_case",      // a case-sensitive whitelist
		"ssl_shared",                    // one counter for all certificates
	}
}

// fixedAtLevel5 lists the cases that are about a feature of level 5, and whose configuration is valid at level 3.
func fixedAtLevel5() []string {
	return []string{
		"basic_auth_spellings", "consumer_identity_headers", "key_auth_challenge", "key_auth_long_parameter", "refused_before_routing", "vars_bare_argument",
	}
}

// fixedAtLevel6 is fixedAtLevel5 for the features of level 6.
func fixedAtLevel6() []string {
	return []string{"limit_count_fixed_window", "limit_count_fixed_window_global"}
}

// hasOwnersSideBySide reports whether a case needs level 7 for its owned rules, which namesALevel does not see.
func hasOwnersSideBySide(c *behaviour.Case) bool {
	return strings.HasPrefix(strings.TrimPrefix(c.Name, "agent_"), "owners_")
}

// namesALevel reports whether a dry run of one of the case's configurations mentions a feature level.
func (s *site) namesALevel(t *testing.T, c *behaviour.Case) bool {
	t.Helper()
	w, err := behaviour.NewWorld(c, authority)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	for _, text := range c.Configs {
		config, err := w.Expand(text)
		if errors.Is(err, redisserver.ErrMissing) {
			return false // the case skips itself
		}
		config = ownedRule.ReplaceAllString(config, "") // without --owner its refusal would hide the others
		_, said, failed := s.CLIOutputs(t.Context(), config, "apply", "-f", "-", "--group", "trial", "--dry-run")
		if failed != nil {
			said += failed.Error()
		}
		if namesLevelAbove(said, s.level) || strings.Contains(said, "group's level") {
			return true
		}
	}
	return false
}
