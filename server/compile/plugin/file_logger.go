package plugin

import (
	"cmp"
	"encoding/json"
	"regexp"
	"strconv"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// FileLogger is the name of the plugin, and that of the parts that say what listeners log for it.
const FileLogger = "file-logger"

func fileLogger() Plugin {
	const body = `{"type": "boolean", "default": false, "x-only": [false], "x-reason": "Envoy does not write bodies to files; use http-logger or another logger", "description": "Whether log lines include the body."}`
	const expression = `{"x-unsupported": "Envoy does not log bodies"}`
	return Plugin{
		Name: FileLogger,
		Text: "Writes a JSON line for each request to a file, in addition to the [access log](../traffic/observability.md).\n\n" +
			"The file is in the data plane's log directory: see [the manual](../traffic/observability.md#log-files). Data planes without one write to\n" +
			"stdout.\n\n" +
			"Adding the first use of a path with a `log_format`, or removing the last, drains the connections of all data\n" +
			"planes. Adding more routes with the same path and format does not.",
		Example: `
plugin_metadata:
  file-logger:
    log_format: {time: $time_iso8601, client: $remote_addr, uri: $request_uri, status: $status}
global_rules:
  file-logger: {path: logs/file.log}`,
		variables:  variablesIn(catalog.InLogFiles, "log_format"),
		Phase:      Outermost,
		SideBySide: true,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"path": `+logPath("The file, as `logs/NAME`, or `/dev/stdout`. The default is that of the plugin's metadata.")+`,
				"log_format": `+logFormatSchema+`,
				"match": {"type": "array", "items": {"type": "array", "items": {}},
					"description": "Lists of expressions, each like a route's vars. Only requests that match one of them are logged. Supported on services and routes."},
				"include_req_body": `+body+`, "include_req_body_expr": `+expression+`, "max_req_body_bytes": `+expression+`,
				"include_resp_body": `+body+`, "include_resp_body_expr": `+expression+`, "max_resp_body_bytes": `+expression+`
			}
		}`).on(`{
			"type": "object",
			"properties": {
				"path": `+logPath("The file for plugins that set no path.")+`,
				"log_format": `+logFormatSchema+`
			}
		}`, resource.WhereMetadata),
		Check:   checkFileLogger,
		Compile: compileFileLogger,
	}
}

func logPath(text string) string {
	quoted, _ := json.Marshal(text) // a text always has a form
	return `{"type": "string", "description": ` + string(quoted) + `}`
}

// logFile is a path that data planes can honour. They have one directory for logs, whatever it is
// called, and Envoy makes none.
var logFile = regexp.MustCompile(`^(?:logs/)?([0-9A-Za-z_-][0-9A-Za-z._-]{0,99})$`)

const stdout = "/dev/stdout"

func checkFileLogger(config Config) resource.Problems {
	problems := checkLogFormat(config.GetFields()["log_format"].GetStructValue())
	if path := config.GetFields()["path"]; path != nil && path.GetStringValue() != stdout && !logFile.MatchString(path.GetStringValue()) {
		problems = append(problems, resource.Problem{
			Path: "path", Code: resource.CodeUnsupported, Message: strconv.Quote(path.GetStringValue()) + " is not a file in the data planes' log directory",
			Hint: "write logs/NAME, with letters, digits, and . _ - in the name, or " + stdout,
		})
	}
	if match := config.GetFields()["match"].GetListValue().GetValues(); len(match) > 0 {
		if config.where == resource.WhereGlobalRule {
			return append(problems, resource.Problem{Path: "match", Code: resource.CodeUnsupported, Message: "global rules apply to all requests", Hint: "use it on a service or a route"})
		}
		for i, vars := range match {
			_, wrong := resource.ParseVars(vars.GetListValue())
			problems = append(problems, under("match["+strconv.Itoa(i)+"]", wrong)...)
		}
	}
	return problems
}

// Logger says what listeners log for the plugin.
type Logger struct {
	// File is in the data plane's directory for logs, "" for stdout.
	File string
	// Format is by field, as Envoy's formats; nil for that of the access log.
	Format map[string]string
	// Mark is what metadata of routes whose requests are logged has, "" for all requests.
	Mark string
}

// loggerConfig is what a configuration says about a logger. Fields that are missing are those of
// the metadata.
type loggerConfig struct {
	Path   string            `json:"path,omitempty"`
	Format map[string]string `json:"log_format,omitempty"`
	All    bool              `json:"all,omitempty"` // requests, for a global rule
}

func compileFileLogger(out *Output, config Config) {
	c := loggerConfig{All: out.global()}
	config.decode(&c)
	text, _ := json.Marshal(c) // a checked configuration always has a form
	mark := markOf(text)
	out.add(Part{Plugin: FileLogger, Name: FileLogger, Unique: mark, Config: text})
	if !out.global() {
		out.note(wire.LogMetadata, map[string]*structpb.Value{mark: structpb.NewBoolValue(true)})
	}
}

func markOf(config []byte) string { return strconv.FormatUint(xxhash.Sum64(config), 36) }

// NewLogger reads what the plugin added to the listeners. metadata is the plugin's, which may be
// nil.
func (s *Plugins) NewLogger(part []byte, metadata *structpb.Struct) Logger {
	var c, fallback loggerConfig
	_ = json.Unmarshal(part, &c) // compileFileLogger wrote it
	if len(s.Faults(FileLogger, resource.WhereMetadata, metadata)) == 0 {
		s.metadata(FileLogger, metadata).decode(&fallback)
	}
	var l Logger
	if m := logFile.FindStringSubmatch(cmp.Or(c.Path, fallback.Path)); m != nil {
		l.File = m[1]
	}
	if c.Format == nil {
		c.Format = fallback.Format
	}
	if c.Format != nil {
		l.Format = LogFormat(c.Format)
	}
	if !c.All {
		l.Mark = markOf(part)
	}
	return l
}
