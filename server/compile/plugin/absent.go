package plugin

import (
	"fmt"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
)

// notKnown is the problem with a plugin that muster does not have.
func (s *Plugins) notKnown(name string) resource.Problem {
	if alternative := catalog.PluginNamed(name).Alternative; alternative != "" {
		return resource.Problem{Code: resource.CodeUnsupported, Message: "muster does not support the APISIX plugin " + name, Hint: alternative}
	}
	return resource.Problem{
		Code: resource.CodeUnknown, Message: fmt.Sprintf("unknown plugin %q", name),
		Hint: "known plugins are " + strings.Join(s.Names(), ", "),
	}
}

// withoutEffect returns the alternative to a plugin that muster lacks and that only observes
// requests. Files may have such a plugin. It returns "" for all others.
func (s *Plugins) withoutEffect(name string) string {
	if p := catalog.PluginNamed(name); p.Is(catalog.Optional) && s.custom(name) == nil {
		return p.Alternative
	}
	return ""
}
