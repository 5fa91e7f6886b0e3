package apisixapi

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"reflect"
	"slices"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// api7Version is the release of API7 whose API this is. adc selects its requests by it.
const api7Version = "3.9.14"

func (c *call) version(ctx context.Context) (reply, error) {
	info, err := c.admin.GetServerInfo(ctx, &musterv1.GetServerInfoRequest{})
	if err != nil {
		return reply{}, err
	}
	return ok(object{"value": api7Version, "muster": info.GetVersion()})
}

// coreSchema is where adc finds the defaults that a server writes into objects. Muster writes none.
func (c *call) coreSchema(ctx context.Context) (reply, error) {
	if err := c.checkReader(ctx); err != nil {
		return reply{}, err
	}
	return ok(object{"value": object{}})
}

// checkReader authorizes a request whose response is the same for all groups.
func (c *call) checkReader(ctx context.Context) (err error) {
	if c.api7 || c.exact {
		_, err = c.admin.GetGroup(ctx, &musterv1.GetGroupRequest{Group: c.group})
	} else {
		_, err = c.admin.GetServerInfo(ctx, &musterv1.GetServerInfoRequest{})
	}
	return err
}

// selectPlugins returns the plugins of the requested subsystem, by name.
func (c *call) selectPlugins(ctx context.Context) (map[string]plugin.Plugin, error) {
	subsystem := c.query.Get("subsystem")
	if subsystem != "" && subsystem != "http" && subsystem != "stream" {
		return nil, invalid("subsystem must be http or stream")
	}
	selected := map[string]plugin.Plugin{}
	for _, p := range c.plugins {
		if subsystem != "stream" || p.Schemas[resource.WhereStreamRoute] != nil {
			selected[p.Name] = p
		}
	}
	return selected, c.checkReader(ctx)
}

// customPlugins returns the modules of the group's custom plugins, without libraries. The lists do not depend on a group, so they
// have none for a caller who cannot read it.
func (c *call) customPlugins(ctx context.Context) map[string]*musterv1.LuaModule {
	modules := map[string]*musterv1.LuaModule{}
	if c.query.Get("subsystem") == "stream" {
		return modules
	}
	stored, _ := c.storedOf(ctx, musterv1.Kind_KIND_CUSTOM_PLUGIN, true)
	for key, r := range stored {
		if m := r.GetCustomPlugin().GetModule(); len(m.GetPhases()) > 0 {
			modules[key.ID] = m
		}
	}
	return modules
}

func customSchema(m *musterv1.LuaModule) object {
	if schema, ok := parse([]byte(m.GetSchema())).(object); ok {
		return schema
	}
	return typed("object")
}

func (c *call) pluginNames(ctx context.Context) (reply, error) {
	plugins, err := c.selectPlugins(ctx)
	if err != nil {
		return reply{}, err
	}
	names := slices.AppendSeq(slices.Collect(maps.Keys(plugins)), maps.Keys(c.customPlugins(ctx)))
	slices.Sort(names)
	return ok(names)
}

func (c *call) allPlugins(ctx context.Context) (reply, error) {
	plugins, err := c.selectPlugins(ctx)
	if err != nil {
		return reply{}, err
	}
	all := object{}
	for name, p := range plugins {
		described := object{"priority": catalog.PluginNamed(name).Priority}
		for field, schemaType := range map[string]string{"schema": "", "consumer_schema": "consumer", "metadata_schema": "metadata"} {
			if s := c.schemaOf(p, schemaType); s != nil {
				described[field] = jsonSchema(s)
			}
		}
		all[name] = described
	}
	for name, m := range c.customPlugins(ctx) {
		all[name] = object{"priority": m.GetPriority(), "schema": customSchema(m)}
	}
	return ok(all)
}

func (c *call) pluginSchema(ctx context.Context) (reply, error) {
	plugins, err := c.selectPlugins(ctx)
	if err != nil {
		return reply{}, err
	}
	name := c.r.PathValue("name")
	p, found := plugins[name]
	if !found && cmp.Or(c.query.Get("schema_type"), "route") == "route" {
		if m := c.customPlugins(ctx)[name]; m != nil {
			return ok(customSchema(m))
		}
	}
	if alternative := catalog.PluginNamed(name).Alternative; !found && alternative != "" {
		return reply{}, fail(http.StatusNotFound, "plugin %q is not supported: %s", name, alternative)
	} else if !found {
		return reply{}, fail(http.StatusNotFound, "plugin %.100q not found; %splugins/list lists the plugins", name, adminPath)
	}
	s := c.schemaOf(p, c.query.Get("schema_type"))
	if s == nil {
		return reply{}, fail(http.StatusNotFound, "plugin %q has no schema of this schema_type; the types are route, consumer and metadata", name)
	}
	return ok(jsonSchema(s))
}

// schemaOf returns a plugin's schema of one of APISIX's types, or nil.
func (c *call) schemaOf(p plugin.Plugin, schemaType string) *plugin.Schema {
	var places []resource.Where
	switch {
	case schemaType == "consumer":
		places = []resource.Where{resource.WhereCredential, resource.WhereConsumer}
	case schemaType == "metadata":
		places = []resource.Where{resource.WhereMetadata}
	case schemaType != "" && schemaType != "route":
	case c.query.Get("subsystem") == "stream":
		places = []resource.Where{resource.WhereStreamRoute}
	default:
		places = []resource.Where{resource.WhereRoute, resource.WhereGlobalRule}
	}
	for _, where := range places {
		if s := p.Schemas[where]; s != nil {
			return s
		}
	}
	return nil
}

// jsonSchema returns the keywords that a schema sets. Its JSON tags do not omit the others.
func jsonSchema(s *plugin.Schema) object {
	out := object{}
	for field, value := range reflect.ValueOf(*s).Fields() {
		if !field.IsExported() || value.IsZero() {
			continue
		}
		keyword := field.Tag.Get("json")
		switch value := value.Interface().(type) {
		case *plugin.Schema:
			out[keyword] = jsonSchema(value)
		case []*plugin.Schema:
			var list []object
			for _, s := range value {
				list = append(list, jsonSchema(s))
			}
			out[keyword] = list
		case map[string]*plugin.Schema:
			properties := object{}
			for name, s := range value {
				properties[name] = jsonSchema(s)
			}
			out[keyword] = properties
		default:
			out[keyword] = value
		}
	}
	return out
}
