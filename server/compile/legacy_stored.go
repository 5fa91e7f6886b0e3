package compile

import (
	"regexp/syntax"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// This file keeps objects working that release 0.1 accepted and that are refused today.

// withoutLegacyPlugins returns a copy of an object without the plugins in which release 0.1 took a
// reference to a secret for a plain string. A reference that the group cannot resolve stays one there.
func withoutLegacyPlugins(r *musterv1.Resource) *musterv1.Resource {
	r = proto.CloneOf(r)
	for _, plugins := range []map[string]*structpb.Struct{r.GetRoute().GetPlugins(), r.GetService().GetPlugins(), r.GetGlobalRule().GetPlugins()} {
		for _, name := range []string{"cors", "key-auth", "limit-count", "proxy-rewrite"} {
			delete(plugins, name)
		}
	}
	delete(r.GetConsumer().GetPlugins(), "key-auth") // see unresolvedKey
	return r
}

// unresolvedKey reports a consumer whose API key is a reference that the group cannot resolve.
// Release 0.1 accepted the reference itself as the key. That is no longer safe, because every reader
// of the group sees references. The consumer's other credentials still work.
func unresolvedKey(e *state.Entry) resource.Problems {
	stored := e.Resource.GetConsumer().GetPlugins()["key-auth"]
	if stored == nil || e.Served().GetConsumer().GetPlugins()["key-auth"] != nil {
		return nil
	}
	return resource.Problems{{Path: "plugins.key-auth.key", Code: resource.CodeReference, Message: "refers to a secret that is not available, so the key is not accepted"}}
}

// terminated returns a comparison whose regular expression has a \Q without \E, with the \E added.
func terminated(v resource.Condition) (resource.Condition, bool) {
	regex := v.Value.GetStringValue()
	_, open := syntax.Parse("(?:"+regex+")", syntax.Perl)
	_, closed := syntax.Parse("(?:"+regex+`\E)`, syntax.Perl)
	v.Value = structpb.NewStringValue(regex + `\E`)
	return v, (v.Op == "~~" || v.Op == "~*") && open != nil && closed == nil
}

// hostAnywhere translates any regular expression on the host, anchors in the middle included,
// into one on the route key, where a slash and the path follow the host.
func hostAnywhere(regex string) (string, error) {
	re, err := syntax.Parse(regex, syntax.Perl)
	if err != nil {
		return "", err
	}
	end, err := syntax.Parse(`(?s:/.*)?\z`, syntax.Perl)
	if err != nil {
		return "", err
	}
	var walk func(*syntax.Regexp)
	walk = func(re *syntax.Regexp) {
		switch {
		case re.Op == syntax.OpEndText || re.Op == syntax.OpEndLine:
			*re = *end
		case confine(re, '/') != nil:
			*re = syntax.Regexp{Op: syntax.OpNoMatch}
		default:
			for _, sub := range re.Sub {
				walk(sub)
			}
		}
	}
	walk(re)
	return `(?i)[^/]*(?:` + plugin.RegexText(re) + `)(?s:.*)`, nil
}
