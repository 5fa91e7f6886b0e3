package plugin

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
)

// These are CheckNew functions for fields that only some values make differ from APISIX.

func warnOfFilteredSize(config Config) resource.Problems {
	fields := config.GetFields()
	if size := fields["max_resp_body_size"]; size == nil || size.GetNumberValue() == 8<<20 || fields["filters"] == nil {
		return nil
	}
	return difference("max_resp_body_size", "has no effect: responses above 8 MiB are aborted; APISIX truncates them at this size", "remove it")
}

// warnOfEncodedURI reports an encode_uri that has more to escape than the request's path, which already is.
func warnOfEncodedURI(config Config) resource.Problems {
	fields := config.GetFields()
	path, _, _ := strings.Cut(fields["uri"].GetStringValue(), "?")
	unescaped := func(name string) bool { return !slices.Contains([]string{"uri", "host", "scheme"}, name) }
	if !fields["encode_uri"].GetBoolValue() || (!strings.ContainsAny(path, "%#") && !slices.ContainsFunc(catalog.References(path), unescaped)) {
		return nil
	}
	return difference("encode_uri", "has no effect: the target and its variables are sent as they are; APISIX escapes characters such as % and #", "remove it")
}

func warnOfConnBurst(config Config) resource.Problems {
	if config.GetFields()["burst"].GetNumberValue() == 0 {
		return nil
	}
	return difference("burst", "what exceeds conn passes at once, up to burst; APISIX delays it", "add burst to conn, and set it to 0")
}

// substituted matches what APISIX takes for a variable, which is more than catalog.References finds.
var substituted = regexp.MustCompile(`(?:^|[^\\])(\$(?:\{[^}]+\}|[\w.]+))`)

func warnOfMockedBody(config Config) resource.Problems {
	fields := config.GetFields()
	mediaType, _, _ := strings.Cut(fields["content_type"].GetStringValue(), ";")
	field := "response_example"
	if fields[field] == nil {
		field = "response_schema"
	}
	if field == "response_schema" && strings.HasSuffix(mediaType, "/xml") {
		return difference(field, "gives a JSON body; APISIX generates XML for this content_type", "write the body in response_example")
	}
	answer, _ := mockedAnswer(config)
	const hint = `send variables in response_headers; write a dollar sign as \u0024 in JSON, or as &#36; in HTML`
	for _, found := range substituted.FindAllStringSubmatch(answer.Body, -1) {
		if strings.HasPrefix(found[1], "${") {
			return problemAt(field, resource.CodeUnsupported, "has a ${...}, but the body takes no variables", hint)
		}
	}
	if found := substituted.FindStringSubmatch(answer.Body); found != nil {
		return difference(field, fmt.Sprintf("%q is sent literally; APISIX replaces it with the value of a variable, or with nothing if that is unknown", found[1]), hint)
	}
	return nil
}

func warnOfSpanVersion(config Config) resource.Problems {
	if config.GetFields()["span_version"].GetNumberValue() != 1 {
		return nil
	}
	return difference("span_version", "has no effect: there are no spans for nginx's phases", "remove it")
}

// hasLocalLimit reports whether a limit that Envoy's own filters count is enabled for the same requests.
func (o *Output) hasLocalLimit() bool { return slices.ContainsFunc(o.configs, Configured.IsLocalLimit) }

// IsLocalLimit reports whether the plugin is an enabled limit-count or limit-req with the policy local.
func (c Configured) IsLocalLimit() bool {
	return (c.Name == "limit-count" || c.Name == "limit-req") && !c.Disabled() && !isShared(Config{Struct: c.Config})
}
