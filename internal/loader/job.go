package loader

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/lua"
	"github.com/musterhq/muster/internal/luaapi"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

const (
	// stepsPerByte is what reading source costs, in the evaluator's steps.
	stepsPerByte = 4
	// maxMessage and maxWarnings bound a result, whose texts the code chooses.
	maxMessage  = 300
	maxWarnings = 20
)

// Digest identifies the inputs of a job.
type Digest [sha256.Size]byte

// digestOf takes values that JSON can write.
func digestOf(inputs ...any) Digest {
	encoded, _ := json.Marshal(inputs)
	return sha256.Sum256(encoded)
}

// Job is work on code. Jobs with the same digest have the same result.
type Job struct {
	Digest Digest
	run    func(*Worker) Result
}

// Result is what a job found. It is immutable, smaller than 200 KiB, and has no secrets.
type Result struct {
	// module is the part of a custom plugin's module that the job knows.
	module *musterv1.LuaModule
	// failure is empty if the code is valid.
	failure  string
	warnings []luaapi.Warning
	// ofProgram has the warnings that a change of a library can cause.
	ofProgram []luaapi.Warning
}

// Worker runs jobs, one at a time.
type Worker struct {
	// API is made for the first job if it is nil.
	API *luaapi.API
	// Steps counts the work so far, parsing included.
	Steps int
	// chunks has the modules of the last custom plugin, which the next job is likely to need too.
	chunks map[*musterv1.CustomPlugin]*lua.Chunk
}

// Run runs a job, and returns true. It is a [Runner].
func (w *Worker) Run(job Job) (Result, bool) {
	if w.API == nil {
		w.API = luaapi.New()
	}
	return job.run(w), true
}

func (w *Worker) compile(name, source string) (*lua.Chunk, error) {
	w.Steps += stepsPerByte * len(source)
	return lua.Compile(name, source)
}

// lint returns the warnings about a source, and separately its comparisons with a variable that env lacks.
func (w *Worker) lint(source luaapi.Source, libraries map[string]luaapi.Source) (warnings, comparisons []luaapi.Warning) {
	w.Steps += stepsPerByte * len(source.Text)
	for _, warning := range w.API.Lint(source, libraries) {
		warning.Message, warning.Hint = shorten(warning.Message), shorten(warning.Hint)
		if warning.Unset == nil {
			warnings = append(warnings, warning)
		} else {
			warning.Unset.Variable = shorten(warning.Unset.Variable)
			comparisons = append(comparisons, warning)
		}
	}
	if more := len(warnings) - maxWarnings; more > 0 {
		rest := luaapi.Warning{Line: warnings[maxWarnings].Line, Message: fmt.Sprintf("%d more warnings from this line on are not listed", more)}
		warnings = append(slices.Clone(warnings[:maxWarnings]), rest)
	}
	return warnings, comparisons
}

// lintPlugin is lint for the first of some custom plugins. The others are its libraries, which matter only for what they do with env.
func (w *Worker) lintPlugin(plugins []*musterv1.CustomPlugin) (warnings, comparisons []luaapi.Warning) {
	readsEnv := slices.ContainsFunc(plugins, func(p *musterv1.CustomPlugin) bool { return strings.Contains(p.GetSource(), "getenv") })
	sources := map[string]luaapi.Source{}
	for i, p := range plugins {
		source := luaapi.Source{Name: p.GetId(), Text: p.GetSource(), Env: envNames(p)}
		if i > 0 && readsEnv {
			w.Steps += stepsPerByte * len(source.Text)
		} else if i > 0 {
			source.Text = ""
		}
		sources[p.GetId()] = source
	}
	return w.lint(sources[plugins[0].GetId()], sources)
}

// lintBodyFilter adds the warnings about a body_filter. The first source has it, and the others are its libraries.
func (w *Worker) lintBodyFilter(result *Result, sources ...luaapi.Source) {
	for _, source := range sources {
		w.Steps += len(source.Text)
	}
	if warning, found := luaapi.ScanParts(sources...); found {
		result.ofProgram = append(result.ofProgram, warning)
	}
}

// modules compiles custom plugins. Describe and Check use only the names in their env.
func (w *Worker) modules(plugins []*musterv1.CustomPlugin) (_ map[string]luaapi.Module, err error) {
	modules, chunks := map[string]luaapi.Module{}, map[*musterv1.CustomPlugin]*lua.Chunk{}
	for _, p := range plugins {
		if chunks[p] = w.chunks[p]; chunks[p] == nil {
			if chunks[p], err = w.compile(p.GetId(), p.GetSource()); err != nil {
				return nil, err
			}
		}
		modules[p.GetId()] = luaapi.Module{Chunk: chunks[p], Env: p.GetEnv()}
	}
	w.chunks = chunks
	return modules, nil
}

// scanJob finds the part of a module that the tokens of its source show.
func scanJob(source string) Job {
	return Job{digestOf("scan", source), func(w *Worker) Result {
		w.Steps += len(source)
		facts := luaapi.Scan(source)
		return Result{module: &musterv1.LuaModule{
			Digest: sourceDigest(source), Requires: customNames(facts.Requires), ReadsBody: facts.ReadsBody, SetsPath: facts.SetsPath,
			Sets: slices.DeleteFunc(facts.Sets, func(name string) bool { return !utf8.ValidString(name) }), // no request has such a header
		}}
	}}
}

func sourceDigest(source string) string {
	sum := sha256.Sum256([]byte(source))
	return hex.EncodeToString(sum[:])
}

func customNames(names []string) []string {
	return slices.DeleteFunc(names, func(name string) bool { return !resource.IsCustomName(name) })
}

// describeJob runs the top level of a custom plugin.
func describeJob(p *program) Job {
	return Job{digestOf("describe", p.digest), func(w *Worker) Result {
		own := p.plugins[0]
		modules, err := w.modules(p.plugins)
		if err != nil {
			return Result{failure: describe(err, own.GetId())}
		}
		var result Result
		result.warnings, result.ofProgram = w.lintPlugin(p.plugins)
		d, steps, err := w.API.Describe(own.GetId(), modules)
		w.Steps += steps
		if slices.Contains(d.Phases, luaapi.BodyFilter) {
			var sources []luaapi.Source
			for _, plugin := range p.plugins {
				sources = append(sources, luaapi.Source{Name: plugin.GetId(), Text: plugin.GetSource()})
			}
			w.lintBodyFilter(&result, sources...)
		}
		switch {
		case err != nil:
			result.failure = describe(err, own.GetId())
		case !utf8.ValidString(d.Schema):
			result.failure = "the schema is not valid UTF-8"
		default:
			result.module = &musterv1.LuaModule{Priority: int32(d.Priority), Schema: d.Schema}
			for _, phase := range d.Phases {
				result.module.Phases = append(result.module.Phases, string(phase))
			}
		}
		return result
	}}
}

// inlineJob checks an inline function, which depends on no configuration but its phase.
func inlineJob(s resource.Source, phase luaapi.Phase) Job {
	return Job{digestOf("inline", s.Plugin, s.Text, phase), func(w *Worker) Result {
		chunk, err := w.compile(s.Plugin, s.Text)
		if err != nil {
			return Result{failure: describe(err, s.Plugin)}
		}
		var result Result
		source := luaapi.Source{Text: s.Text, Phase: phase}
		result.warnings, result.ofProgram = w.lint(source, nil)
		if phase == luaapi.BodyFilter {
			w.lintBodyFilter(&result, source)
		}
		steps, err := w.API.Check(luaapi.Code{Name: s.Plugin, Functions: []*lua.Chunk{chunk}})
		w.Steps += steps
		result.failure = describe(err, s.Plugin)
		return result
	}}
}

// secretFailure stands for a message that may quote a secret.
const secretFailure = "the plugin rejects the configuration, with a message that depends on a secret in it"

// configJob has a custom plugin check a configuration. Code can encode a secret in any way, so its message is kept only if it
// is the same for masked, which is the configuration without its secrets.
func configJob(p *program, config, masked *structpb.Struct) Job {
	return Job{digestOf("config", p.digest, string(resource.EncodeStruct(config)), string(resource.EncodeStruct(masked))), func(w *Worker) Result {
		own := p.plugins[0]
		modules, err := w.modules(p.plugins)
		if err != nil {
			return Result{failure: describe(err, "")}
		}
		check := func(config *structpb.Struct) string {
			code := luaapi.Code{Name: own.GetId(), Modules: modules, Config: config.AsMap()}
			delete(code.Config, "_meta")
			steps, err := w.API.Check(code)
			w.Steps += steps
			return describe(err, "")
		}
		failure := check(config)
		if failure != "" && failure != check(masked) {
			failure = secretFailure
		}
		return Result{failure: failure, warnings: lintPatterns(p, masked)}
	}}
}

// lintPatterns returns the warnings about the regular expressions in a configuration.
func lintPatterns(p *program, config *structpb.Struct) []luaapi.Warning {
	var sources []string
	for _, plugin := range p.plugins {
		sources = append(sources, plugin.GetSource())
	}
	warnings := luaapi.PatternWarnings(config.AsMap(), sources...)
	for i := range warnings {
		warnings[i].Message = shorten(warnings[i].Message)
	}
	return warnings[:min(len(warnings), maxWarnings)]
}

// describe returns the message for an error, "" for nil. chunk names the source that the problem is about, if there is one.
func describe(err error, chunk string) string {
	e, ok := errors.AsType[*lua.Error](err)
	switch {
	case err == nil:
		return ""
	case ok && (e.Chunk == chunk || (e.Line == 0 && chunk == "")):
		return resource.AtLine(e.Line, shorten(e.Message))
	}
	return shorten(err.Error())
}

// shorten returns a short copy of a text, which keeps no source alive.
func shorten(text string) string {
	if len(text) > maxMessage {
		text = text[:maxMessage] + "..."
	}
	return strings.Clone(resource.Printable(text))
}
