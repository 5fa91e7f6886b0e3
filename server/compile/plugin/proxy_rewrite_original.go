package plugin

import (
	"fmt"
	"strings"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

const originalPathField = "use_real_request_uri_unsafe"

// checkOriginalPath refuses the rewrites that APISIX applies to the query as well if it forwards the original path.
func checkOriginalPath(config Config) resource.Problems {
	fields := config.GetFields()
	if !fields[originalPathField].GetBoolValue() {
		return nil
	}
	if fields["uri"] != nil {
		return problemAt(originalPathField, resource.CodeConflict, "cannot be combined with uri, which replaces the original path", "remove one of them, or use regex_uri")
	}
	for i, text := range fields["regex_uri"].GetListValue().GetValues() {
		if questionMark := [...]string{`\?`, "?"}[i%2]; strings.Contains(text.GetStringValue(), questionMark) {
			return problemAt(fmt.Sprintf("regex_uri[%d]", i), resource.CodeUnsupported, "cannot read or change the query with "+originalPathField,
				"remove the question mark: the request's query is preserved")
		}
	}
	return nil
}

// forwardOriginalPath has the upstream get the path as the client wrote it. Envoy has lost that before it routes.
func (o *Output) forwardOriginalPath() {
	o.Rewrite.Original = true
	o.add(Part{Name: wire.OriginalPathSecrets + o.owner.String()})
	o.warn(originalPathField, "Envoy cannot forward the original path, and responds with 503", "serve these requests with the embedded gateway")
}
