package plugin

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strconv"

	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/luaapi"
	"github.com/musterhq/muster/resource"
)

// The plugins with inline code.
const (
	preFunction  = "serverless-pre-function"
	postFunction = "serverless-post-function"
)

func serverlessPreFunction() Plugin {
	p := serverless(preFunction, `Runs your own Lua functions early in their phase, with priority 10000.`, `
      serverless-pre-function:
        functions:
          - |
            return function(conf, ctx)
              if not ctx.var.http_x_tenant then
                return 400, {message = "X-Tenant is missing"}
              end
            end`)
	p.Position = positionOf(codeconfig.BeforeRestrictions)
	// This plugin has the filters of all code.
	p.Phase, p.Filters, p.Shared = Restricting, codeFilters(), ownedRestrictionResources()
	return p
}

func serverlessPostFunction() Plugin {
	p := serverless(postFunction, `Runs your own Lua functions late in their phase, with priority -2000.`, `
      serverless-post-function:
        phase: header_filter
        functions:
          - return function() ngx.header["X-Route"] = ngx.var.route_name end`)
	p.Position = positionOf(codeconfig.AfterLimits)
	return p
}

func serverless(name, text, example string) Plugin {
	p := codePlugin(name)
	p.Text = text + `

Each function gets the plugin's configuration, which may have further fields, and the request's ctx. If it returns a status, the
client gets that response. See [Lua code](../traffic/lua.md) and its [API](lua.md).` + needsAgent
	p.Example = `
routes:
  - uri: /orders
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:` + example
	p.Schemas = onRequests(`{
		"type": "object",
		"properties": {
			"phase": {"type": "string", "default": "access", "x-only": ["rewrite", "access", "header_filter", "body_filter", "log"],
				"x-reason": "code runs only in these phases", "description": "When the functions run."},
			"functions": {"type": "array", "minItems": 1, "maxItems": 32, "items": {"type": "string", "minLength": 1},
				"description": "Lua sources of at most 64 KiB. Each returns a function."},
			"state_namespace": {"type": "string", "maxLength": 63,
				"description": "Only code with the same value shares ctx and ngx.shared. The Kubernetes controller sets it to the namespace."}
		},
		"additionalProperties": {},
		"required": ["functions"]
	}`)
	p.CheckNew = checkPhaseTypo
	return p
}

// checkPhaseTypo refuses a further field that was meant to be the phase: the functions would run in another.
func checkPhaseTypo(config Config) (problems resource.Problems) {
	for _, name := range sortedKeys(config.GetFields()) {
		if config.GetFields()["phase"] == nil && resource.Nearest(name, []string{"phase"}) != "" && isPhase(config.GetFields()[name].GetStringValue()) {
			problems = append(problems, problemAt(below("", name), resource.CodeUnknown, "unknown field", `did you mean "phase"?`)...)
		}
	}
	return problems
}

func isPhase(name string) bool {
	return slices.Contains(luaapi.Phases(), luaapi.Phase(name))
}

// inlineFunction is a function of an inline plugin.
type inlineFunction struct {
	source  codeconfig.Source
	id      string
	facts   luaapi.Facts
	context luaapi.ContextFields
	// readsPath is the result of [luaapi.ScanPath].
	readsPath int
}

// inlineFunctions returns the functions of an inline plugin; none for another.
func (s *Plugins) inlineFunctions(c Configured) []inlineFunction {
	if !resource.IsInlineCode(c.Name) {
		return nil
	}
	list := c.Config.GetFields()["functions"].GetListValue()
	return scanOnce(s, list, func() (functions []inlineFunction) {
		for i, text := range list.GetValues() {
			source := codeconfig.Source{Name: "functions[" + strconv.Itoa(i) + "]", Text: text.GetStringValue()}
			sum := sha256.Sum256([]byte(source.Text))
			id := codeconfig.SourceID(source.Name, hex.EncodeToString(sum[:]))
			functions = append(functions, inlineFunction{source, id, luaapi.Scan(source.Text), luaapi.ScanContext(source.Text), luaapi.ScanPath(source.Text)})
		}
		return functions
	})
}
