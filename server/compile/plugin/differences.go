package plugin

import (
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// These are CheckNew functions for fields that only some values make differ from APISIX.

func warnOfBodySize(config Config) resource.Problems {
	fields := config.GetFields()
	if fields["max_req_body_size"].GetNumberValue() <= wire.MaxBody || fields["body_schema"] == nil && fields["query"] == nil {
		return nil
	}
	return difference("max_req_body_size", "bodies above 1 MiB get 413; APISIX reads up to this size", "set it to at most 1048576")
}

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
	if !fields["encode_uri"].GetBoolValue() || !strings.ContainsAny(path, "%#") && !slices.ContainsFunc(catalog.References(path), unescaped) {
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

func warnOfMockedBody(config Config) resource.Problems {
	fields := config.GetFields()
	mediaType, _, _ := strings.Cut(fields["content_type"].GetStringValue(), ";")
	switch example := fields["response_example"]; {
	case slices.ContainsFunc(catalog.References(example.GetStringValue()), func(name string) bool { return catalog.VariableNamed(name).Name != "" }):
		return difference("response_example", "is sent literally; APISIX replaces its variables", "send variables in response_headers")
	case example == nil && strings.HasSuffix(mediaType, "/xml"):
		return difference("response_schema", "gives a JSON body; APISIX generates XML for this content_type", "write the body in response_example")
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
