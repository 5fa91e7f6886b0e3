package plugin

import (
	_ "embed" // the script
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/wire"
)

//go:embed responses.lua
var responsesScript string // begins with wire.ResponsesScript

//go:embed responses_of_rules.lua
var rulesResponsesScript string // follows responsesScript

// responsesFilter runs the script that changes status and body of responses, which no other
// filter of Envoy can. The script stands in the route configuration, where one Lua state for
// each of Envoy's threads serves all routes and chains. There it runs for all responses.
func responsesFilter() Filter {
	return Filter{Name: wire.Responses, Config: scripted(), Common: responsesConfig(nil), required: true}
}

func responsesConfig(ofRules *structpb.Struct) *luav3.LuaPerRoute {
	return script(responsesScript, ofRules)
}

// scripted is the configuration in the listener of a filter that gets its script elsewhere. The
// headers that a script changes must not choose another route: with that route's filters, and
// without those that the request has passed.
func scripted() *luav3.Lua { return &luav3.Lua{ClearRouteCache: wrapperspb.Bool(false)} }

// script is the configuration of a filter with a script, and what global rules say to it.
func script(source string, ofRules *structpb.Struct) *luav3.LuaPerRoute {
	return &luav3.LuaPerRoute{
		Override: &luav3.LuaPerRoute_SourceCode{SourceCode: &corev3.DataSource{
			Specifier: &corev3.DataSource_InlineString{InlineString: source},
		}},
		FilterContext: ofRules,
	}
}

// changeResponses has the script change the responses of the object.
func (o *Output) changeResponses(settings map[string]*structpb.Value) {
	o.need(wire.Responses)
	// The script sees no requests, but must give HEAD no body.
	o.ResponseHeaders = append(o.ResponseHeaders, &corev3.HeaderValueOption{
		Header:       &corev3.HeaderValue{Key: wire.MethodHeader, Value: "%REQ(:METHOD)%"},
		AppendAction: corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD,
	})
	switch own := (&structpb.Struct{Fields: settings}); {
	case o.instance > 0: // this script replaces that of the first rule
		numbered := &structpb.Struct{Fields: map[string]*structpb.Value{strconv.Itoa(o.instance): structpb.NewStructValue(own)}}
		o.configure(wire.Responses, script(wire.RulesResponsesScript+responsesScript+rulesResponsesScript, numbered))
	case o.global():
		o.configure(wire.Responses, responsesConfig(own))
	default:
		o.note(wire.Responses, settings)
	}
}

// scriptText is text for the script. Metadata holds UTF-8 only, so bytes become code points.
func scriptText(s string) string {
	var b strings.Builder
	for i := range len(s) {
		b.WriteRune(rune(s[i]))
	}
	return b.String()
}
