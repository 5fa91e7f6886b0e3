package plugin

import (
	"cmp"
	_ "embed" // the script
	"fmt"
	"maps"
	"strings"
	"time"

	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// What the plugins have in common that send logs to a store. The package extension/loggers runs them.

//go:embed loggers.lua
var loggersScript string // begins with wire.LoggersScript

// firstLogger has the filter of them all.
const firstLogger = "http-logger"

const entryFields = `
	"log_format": {"type": "object", "additionalProperties": {}, "description": "The fields of an entry, instead of the default ones: constants, objects, or a $ and [a variable](variables.md)."},
	"log_format_extra": {"type": "object", "additionalProperties": {}, "description": "Fields to add to the default ones."}`

const loggerFields = entryFields + `,
	"match": {"type": "array", "items": {"type": "array", "items": {}}, "description": "Lists of expressions, each like a route's vars. Only requests that match one of them are logged."},
	"include_req_body": {"type": "boolean", "default": false, "description": "Whether entries include the request body."},
	"include_req_body_expr": {"type": "array", "items": {}, "description": "Expressions that must match for the body to be included."},
	"max_req_body_bytes": {"type": "integer", "minimum": 1, "maximum": 1048576, "default": 524288, "description": "Size in bytes at which the logged body is truncated."},
	"include_resp_body": {"type": "boolean", "default": false, "description": "Whether entries include the response body."},
	"include_resp_body_expr": {"type": "array", "items": {}, "description": "Expressions that must match for the body to be included."},
	"max_resp_body_bytes": {"type": "integer", "minimum": 1, "maximum": 1048576, "default": 524288, "description": "Size in bytes at which the logged body is truncated."},
	"name": {"type": "string", "maxLength": 100, "description": "The logger's name in metrics and warnings."},
	"batch_max_size": {"type": "integer", "minimum": 1, "maximum": 1000000, "default": 1000, "description": "A batch is sent when it has this many entries."},
	"inactive_timeout": {"type": "integer", "minimum": 1, "maximum": 86400, "default": 5, "description": "A batch is sent when its newest entry is this many seconds old."},
	"buffer_duration": {"type": "integer", "minimum": 1, "maximum": 86400, "default": 60, "description": "A batch is sent when its oldest entry is this many seconds old."},
	"max_retry_count": {"type": "integer", "minimum": 0, "maximum": 1000000, "default": 60, "description": "Number of retries before a batch is dropped."},
	"retry_delay": {"type": "integer", "minimum": 0, "maximum": 86400, "default": 1, "description": "Seconds between retries."}`

// BatchTime returns how long a logger takes at most to learn whether its store accepts an entry. It is 0 for plugins
// that send no batches.
func (s *Plugins) BatchTime(plugin string, config *structpb.Struct) time.Duration {
	schema := s.Named(plugin).Schemas[resource.WhereRoute]
	if schema == nil || schema.Properties["buffer_duration"] == nil {
		return 0
	}
	number := func(field string) (given, usual float64) {
		if p := schema.Properties[field]; p != nil {
			usual, _ = p.Default.(float64)
		}
		return cmp.Or(config.GetFields()[field].GetNumberValue(), usual), usual
	}
	seconds, usual := number("timeout")
	if usual >= 1000 { // APISIX gives some timeouts in milliseconds
		seconds /= 1000
	}
	if size, _ := number("batch_max_size"); size > 1 {
		buffered, _ := number("buffer_duration")
		seconds += buffered
	}
	return time.Duration(seconds * float64(time.Second))
}

// storeLogger completes a plugin of which name, texts and own checks are given. schema has its own fields.
func storeLogger(p Plugin, schema string) Plugin {
	p.Phase, p.SideBySide = Outermost, true
	p.Delivery += " " + commonDelivery
	p.Text += "\n\n[The manual](../traffic/observability.md#log-stores) describes entries, batches and losses. Envoy needs [an agent](../operate/agent-plugins.md) for this plugin; without one requests pass unlogged."
	p.Schemas = onRequests(schema).on(`{"type": "object", "properties": {`+entryFields+`,
		"max_pending_entries": {"type": "integer", "minimum": 1, "maximum": 10000000, "default": 8192, "description": "Maximum number of entries that a logger buffers for its store. Further entries are dropped."}
	}}`, resource.WhereMetadata)
	own, common := p.Schemas[resource.WhereRoute], mustSchema(`{"properties": {`+loggerFields+`}}`)
	maps.Copy(own.Properties, common.Properties)
	maps.Copy(own.public, common.public)

	check := p.Check
	p.Check = func(c Config) resource.Problems {
		if c.where == resource.WhereMetadata {
			return nil
		}
		return append(check(c), checkLoggerConditions(c)...)
	}
	checkNew := p.CheckNew
	p.CheckNew = func(c Config) resource.Problems {
		problems := append(checkLoggerVariables(c, p.templates), warnOfLoggedStatuses(c)...)
		if checkNew == nil {
			return problems
		}
		return append(checkNew(c), problems...)
	}
	p.Compile = func(out *Output, c Config) { out.log(p.Name, c) }
	p.Defaults = func(c Config) Part { return Delivered(p.Name, wire.LoggerDefaults, c.withDefaults()) }
	if p.Name == firstLogger {
		p.Filters = []Filter{{Name: wire.LogMetadata, First: true}}
		// Each filter chain has Lua states of its own for the script, so only groups that log get it.
		// In the route configuration it would run for all routes.
		p.Shared = []Shared{{Name: wire.LogMetadata, Config: func(used bool) proto.Message {
			filter := scripted()
			if used {
				filter.DefaultSourceCode = script(loggersScript, nil).GetSourceCode()
			}
			return filter
		}}}
	}
	return p
}

// compressionSlack is kept beyond a body's limit: a compressed body begins with tables, not with text.
const compressionSlack = 1 << 10

// log has the object's requests go to a logger.
func (o *Output) log(plugin string, config Config) {
	var c struct {
		Request       bool    `json:"include_req_body"`
		Response      bool    `json:"include_resp_body"`
		RequestBytes  float64 `json:"max_req_body_bytes"`
		ResponseBytes float64 `json:"max_resp_body_bytes"`
	}
	config.decode(&c)
	logger := map[string]*structpb.Value{wire.LoggerID: structpb.NewStringValue(o.owner.String())}
	if c.Request {
		logger[wire.LoggerRequestBody] = structpb.NewNumberValue(c.RequestBytes + compressionSlack)
	}
	if c.Response {
		logger[wire.LoggerResponseBody] = structpb.NewNumberValue(c.ResponseBytes + compressionSlack)
	}
	o.deliver(plugin, o.owner.String(), config.withDefaults())
	o.add(Part{Plugin: firstLogger, Name: "used"})
	settings := map[string]*structpb.Value{wire.Instance(plugin, o.instance): structpb.NewStructValue(&structpb.Struct{Fields: logger})}
	if o.global() {
		o.configure(wire.LogMetadata, &luav3.LuaPerRoute{FilterContext: &structpb.Struct{Fields: settings}})
		return
	}
	o.enable(wire.LogMetadata, nil) // without a configuration, so that of the global rules stays
	o.note(wire.LogMetadata, settings)
}

// Defaults returns what a plugin's metadata, which may be nil, deliver to data planes.
func (s *Plugins) Defaults(plugin string, metadata *structpb.Struct) []Part {
	p := s.byName[plugin]
	if p == nil || p.Defaults == nil || metadata == nil || len(s.Faults(plugin, resource.WhereMetadata, metadata)) > 0 {
		return nil
	}
	return []Part{p.Defaults(s.metadata(plugin, metadata))}
}

// loggerConditions are the lists of expressions in a configuration, by path.
func loggerConditions(c Config) map[string]*structpb.ListValue {
	all := map[string]*structpb.ListValue{}
	for _, name := range []string{"include_req_body_expr", "include_resp_body_expr"} {
		all[name] = c.GetFields()[name].GetListValue()
	}
	for i, vars := range c.GetFields()["match"].GetListValue().GetValues() {
		all[fmt.Sprintf("match[%d]", i)] = vars.GetListValue()
	}
	return all
}

func warnOfLoggedStatuses(c Config) resource.Problems {
	match := resource.Condition{Logic: "OR"}
	for _, vars := range c.GetFields()["match"].GetListValue().GetValues() {
		match.All = append(match.All, allOf(vars.GetListValue()))
	}
	problems := warnOfDownNodes("match", match)
	for _, field := range []string{"include_req_body_expr", "include_resp_body_expr"} {
		problems = append(problems, warnOfDownNodes(field, allOf(c.GetFields()[field].GetListValue()))...)
	}
	return problems
}

func checkLoggerConditions(c Config) resource.Problems {
	var problems resource.Problems
	all := loggerConditions(c)
	for _, path := range sortedKeys(all) {
		_, wrong := resource.ParseVars(all[path])
		problems = append(problems, under(path, wrong)...)
	}
	return problems
}

// checkLoggerVariables warns of variables that never have a value. APISIX takes any name.
func checkLoggerVariables(c Config, templates []string) resource.Problems {
	v := &variableCheck{Config: c}
	for _, name := range []string{"log_format", "log_format_extra"} {
		v.format(name, c.GetFields()[name])
	}
	all := loggerConditions(c)
	for _, path := range sortedKeys(all) {
		v.conditions(path, varsAt(path, all[path]).All)
	}
	for _, u := range variablesIn(catalog.InLogStores, templates...)(c) {
		v.variable(u.path, u.name)
	}
	return v.problems
}

type variableCheck struct {
	Config
	problems resource.Problems
}

func (v *variableCheck) format(path string, value *structpb.Value) {
	switch text := value.GetStringValue(); {
	case strings.HasPrefix(text, "${"):
		v.problems = append(v.problems, problemAt(path, resource.CodeUnsupported, "a format has no variables in braces", "write $name as the whole value")...)
	case strings.HasPrefix(text, "$") && !resource.IsSecretRef(text):
		v.variable(path, text[1:])
	}
	fields := value.GetStructValue().GetFields()
	for _, name := range sortedKeys(fields) {
		v.format(below(path, name), fields[name])
	}
}

func (v *variableCheck) conditions(path string, all []resource.Condition) {
	for _, c := range all {
		if v.conditions(path, c.All); c.Var != "" {
			v.variable(path+c.Path, c.Var)
		}
	}
}

func (v *variableCheck) variable(path, name string) {
	field := map[string]string{"request_body": "include_req_body", "resp_body": "include_resp_body"}[name]
	if field == "" && catalog.VariableNamed(name).UsableIn(catalog.InLogStores) {
		v.problems = append(v.problems, use{path, name, catalog.InLogStores}.differences()...)
		return
	}
	p := unknownVariable(path, name)
	if field != "" {
		if v.where == resource.WhereMetadata || v.GetFields()[field].GetBoolValue() {
			return
		}
		p.Message, p.Hint = "the body is not captured", "set "+field
	}
	p.Message, p.Warning = "has no value: "+p.Message, true
	v.problems = append(v.problems, p)
}
