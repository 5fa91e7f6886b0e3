package plugin

import (
	"regexp/syntax"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
)

// asStored returns a configuration with a \E added to each regular expression that has a \Q without
// one. Release 0.1 accepted these in two plugins; Check refuses them.
func asStored(plugin string, config *structpb.Struct) *structpb.Struct {
	var field string
	switch plugin {
	case "cors":
		field = "allow_origins_by_regex"
	case "proxy-rewrite":
		field = "regex_uri"
	default:
		return config
	}
	for i, v := range config.GetFields()[field].GetListValue().GetValues() {
		regex := v.GetStringValue()
		if replacement := field == "regex_uri" && i%2 == 1; replacement || !strings.Contains(regex, `\Q`) {
			continue
		}
		if _, err := syntax.Parse("(?:"+regex+`\E)`, syntax.Perl); err == nil { // a \E without \Q is an error
			config = proto.CloneOf(config)
			config.Fields[field].GetListValue().Values[i] = structpb.NewStringValue(regex + `\E`)
		}
	}
	return config
}
