package compile_test

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/server/compile"
)

func TestNext_RefusesARuleThatReadsWhatAnOwnerHides(t *testing.T) {
	const limit = "limit-count: {count: 1, time_window: 1, key: http_apikey}"
	for name, c := range map[string]struct {
		stored, written string
		refused         bool
	}{
		"a limit beside the owner's key":     {ruleOf("a", "platform", "key-auth: {}"), ruleOf("b", "", limit), true},
		"the owner's key beside its limit":   {ruleOf("b", "platform", limit), ruleOf("a", "platform", "key-auth: {}"), true},
		"the owner's key beside another's":   {ruleOf("b", "", limit), ruleOf("a", "platform", "key-auth: {}"), false},
		"a limit beside a forwarded key":     {ruleOf("a", "platform", "key-auth: {hide_credentials: false}"), ruleOf("b", "", limit), false},
		"a limit beside a key without owner": {ruleOf("a", "", "key-auth: {}"), ruleOf("b", "", limit), false},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStore(t)
			view, _ := s.commitYAML(c.stored)
			compiled, _, _ := compile.Full(view)
			next, _, problems := compiled.Next(s.commitYAML(c.written))
			if refused := len(problems) == 1 && strings.Contains(problems[0].Message, "removes first"); refused != c.refused {
				t.Errorf("the write has the problems %v", problems)
			}
			if why := next.Report(5).GetWithheld(); why != "" {
				t.Errorf("the revision is withheld: %s", why)
			}
		})
	}
}
