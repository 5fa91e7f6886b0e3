package convert

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// converter gathers objects and problems.
type converter struct {
	plugins   resource.PluginSet
	problems  resource.Problems
	resources []*musterv1.Resource
	places    map[resource.Key]resource.Problem
}

func newConverter(plugins resource.PluginSet) *converter {
	return &converter{plugins: plugins, places: map[resource.Key]resource.Problem{}}
}

func (c *converter) result() *Result {
	c.problems.Sort()
	c.problems = slices.Compact(c.problems) // a plugin for all services is read for each
	return &Result{Resources: c.resources, Problems: c.problems, Places: c.places}
}

// left reports what was not carried over, or not as it was.
func (c *converter) left(v *value, message, hint string) {
	c.problems = append(c.problems, resource.Problem{
		File: v.file, Line: v.line, Column: v.column, Path: v.path, Code: resource.CodeUnsupported, Message: message, Hint: hint,
	})
}

// reportUnread reports what no reader asked for.
func (c *converter) reportUnread(documents []*value) {
	for _, document := range documents {
		document.unread(func(v *value) { c.left(v, "was not converted", "") })
	}
}

// emit keeps an object that was made of a value.
func (c *converter) emit(r *musterv1.Resource, from *value) {
	resource.Normalize(r)
	key := resource.KeyOf(r)
	if first, taken := c.places[key]; taken {
		c.left(from, "is skipped: "+first.File+":"+strconv.Itoa(first.Line)+" has an object of the same name", "")
		return
	}
	c.places[key] = resource.Problem{File: from.file, Line: from.line, Column: from.column, Path: from.path}
	c.resources = append(c.resources, r)
}

// service adds a service. A name that is taken gets a number, as for routes.
func (c *converter) service(s *musterv1.Service, from *value) *musterv1.Service {
	s.Id, s.Name = c.free(musterv1.Kind_KIND_SERVICE, s.GetName())
	c.emit(&musterv1.Resource{Kind: &musterv1.Resource_Service{Service: s}}, from)
	return s
}

// route adds a route to a service.
func (c *converter) route(service *musterv1.Service, r *musterv1.Route, from *value) {
	r.Id, r.Name = c.free(musterv1.Kind_KIND_ROUTE, r.GetName(), service.GetName())
	r.ServiceId = service.GetId()
	c.emit(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: r}}, from)
}

// free returns an id that no object has yet, and the name of which a file makes it.
func (c *converter) free(kind musterv1.Kind, wanted string, parents ...string) (id, name string) {
	name = wanted
	for n := 2; ; n++ {
		id = resource.GeneratedID(append(parents, name)...)
		if _, taken := c.places[resource.Key{Kind: kind, ID: id}]; !taken {
			return id, name
		}
		name = wanted + "-" + strconv.Itoa(n)
	}
}

// plugins are those of one object.
type plugins map[string]*structpb.Struct

// guards are the plugins that keep callers out. Where one is lost, everybody gets in.
var guards = strings.Fields(`authz-casbin authz-casdoor authz-keycloak basic-auth cas-auth consumer-restriction csrf forward-auth
	hmac-auth ip-restriction jwe-decrypt jwt-auth key-auth ldap-auth multi-auth opa openid-connect
	referer-restriction saml-auth ua-restriction uri-blocker wolf-rbac`)

// IsGuard says whether a plugin of APISIX keeps callers out.
func IsGuard(plugin string) bool { return slices.Contains(guards, plugin) }

// cosmetic are the fields of guards that change only what those hear who are kept out.
var cosmetic = []string{"message", "realm", "rejected_code", "rejected_msg"}

// add gives an object a plugin as far as the plugin set takes it. Fields that it
// refuses are left out, of guards only the cosmetic ones.
func (c *converter) add(to plugins, where resource.Where, name string, config map[string]any, from *value) {
	guard := IsGuard(name)
	s, err := structpb.NewStruct(listsOf(config).(map[string]any))
	if err != nil {
		c.left(from, "the plugin "+name+" is skipped: "+err.Error(), "")
		return
	}
	for {
		refused, _ := c.plugins.Check(name, where, s).Warnings()
		if len(refused) == 0 {
			to[name] = s
			return
		}
		p := refused[0]
		field, _, _ := strings.Cut(strings.ReplaceAll(p.Path, "[", "."), ".")
		if _, given := s.GetFields()[field]; !given || guard && !slices.Contains(cosmetic, field) {
			if p.Path != "" {
				p.Message = p.Path + " " + p.Message
			}
			if guard {
				c.close(to, where, name, p.Message, from)
				return
			}
			c.left(from, "the plugin "+name+" is skipped: "+p.Message, p.Hint)
			return
		}
		c.left(from, name+" is converted without "+p.Path+": "+p.Message, p.Hint)
		delete(s.Fields, field)
	}
}

// close keeps callers out where a guard is missing.
func (c *converter) close(to plugins, where resource.Where, guard, reason string, from *value) {
	const hint = "add another access control plugin, then remove `mocking`"
	if where != resource.WhereService && where != resource.WhereRoute {
		c.left(from, "the access control "+guard+" is skipped: "+reason, "")
		return
	}
	to["mocking"] = closed("its guard " + guard + " was not converted")
	c.left(from, "the access control "+guard+" is skipped, and its "+where.String()+" responds with 503: "+reason, hint)
}

// closed is the configuration of mocking that answers 503.
func closed(why string) *structpb.Struct {
	s, _ := structpb.NewStruct(map[string]any{
		"response_status": 503, "response_example": "closed: " + why + "\n", "content_type": "text/plain", "with_mock_header": false,
	})
	return s
}

// listsOf makes a configuration one that structpb takes.
func listsOf(v any) any {
	switch v := v.(type) {
	case map[string]any:
		out := maps.Clone(v)
		for name := range out {
			out[name] = listsOf(out[name])
		}
		return out
	case []any:
		out := slices.Clone(v)
		for i := range out {
			out[i] = listsOf(out[i])
		}
		return out
	case []string:
		out := make([]any, len(v))
		for i := range v {
			out[i] = v[i]
		}
		return out
	}
	return v
}
