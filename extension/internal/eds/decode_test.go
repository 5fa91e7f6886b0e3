package eds

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/assignment"
	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/pluginconfig"
)

func TestDecode_IsStrictAndAddsTheRules(t *testing.T) {
	query := discovery.Query{Type: discovery.Eureka}
	marked := string(pluginconfig.Encode(assignment.Config{Query: query}))
	for _, text := range []string{marked, strings.Replace(marked, `"_strict":true,`, "", 1)} {
		config, err := decode([]byte(text))
		if err != nil || config.Query != query || config.Rules != (discovery.Rules{BelieveEmpty: true, IgnoreOverride: true}) {
			t.Errorf("%s gives %+v, %v", text, config, err)
		}
		newer := strings.TrimSuffix(text, "}") + `,"newer":true}`
		if _, err := decode([]byte(newer)); err == nil || !strings.Contains(err.Error(), `"newer"`) {
			t.Errorf("%s gives %v", newer, err)
		}
	}
}
