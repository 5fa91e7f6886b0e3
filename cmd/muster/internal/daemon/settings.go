package daemon

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/join"
	"github.com/musterhq/muster/resource"
)

// Setting is set in a file by its key, by the flag --<key> with dashes, and for servers and relays in the
// environment as MUSTER_<KEY>. A flag wins over the environment, the environment over the file.
type Setting struct {
	Key, Help, Fallback string
	kind                settingKind
	// signed lets a number or duration be negative.
	signed bool
	// emptyDisables is set if "" switches the feature off although the setting has a default.
	emptyDisables bool
	// Section is the heading in --help above this setting and the following ones.
	Section string
	// bound: the setting is made of a flag of an agent or gateway. See boundSettings.
	bound bool
}

type settingKind int

const (
	textSetting settingKind = iota
	boolSetting
	durationSetting
	numberSetting
)

// Keys that are not the name of a flag.
const (
	labelsKey    = "labels"     // --label
	envoyArgsKey = "envoy_args" // what follows --
)

func dashed(key string) string { return strings.ReplaceAll(key, "_", "-") }

func (s Setting) flag() string {
	if s.Key == labelsKey {
		return "label"
	}
	return dashed(s.Key)
}

// env returns the setting's variable; empty if it has none. Agents and gateways have few: one such as
// MUSTER_ADMIN_PORT may come from a Kubernetes service link, and MUSTER_DATA_DIR be meant for a server.
func (s Setting) env() string {
	if s.bound && s.Key != "join_token" {
		return ""
	}
	return "MUSTER_" + strings.ToUpper(s.Key)
}

// fromEnv returns the value and the name of the setting's variable; the name is empty if it is not set.
func (s Setting) fromEnv(env cmdline.Env) (value, name string) {
	if s.env() == "" {
		return "", ""
	}
	if v, ok := env.LookupEnv(s.env()); ok && (v != "" || !s.bound) {
		return v, s.env()
	}
	return "", ""
}

// check refuses a value that does not fit the setting's kind.
func (s Setting) check(value string) error {
	var err error
	negative := false
	switch s.kind {
	case boolSetting:
		_, err = strconv.ParseBool(value)
	case durationSetting:
		var d time.Duration
		d, err = time.ParseDuration(value)
		negative = d < 0
	case numberSetting:
		var n int64
		n, err = strconv.ParseInt(value, 10, 64)
		negative = n < 0
	}
	if err != nil {
		return fmt.Errorf("%s: %q is not valid: want %s", s.Key, value, s.kind)
	}
	if negative && !s.signed {
		return fmt.Errorf("%s: %q is not valid: it is negative", s.Key, value)
	}
	return nil
}

func (k settingKind) String() string {
	switch k {
	case boolSetting:
		return "true or false"
	case durationSetting:
		return "a duration such as 5s"
	case numberSetting:
		return "an integer"
	}
	return "text"
}

// resolved is a setting's value and where it came from.
type resolved struct {
	Key    string        `json:"key"`
	Value  string        `json:"value"`
	Source string        `json:"source"`
	items  []string      // of envoy_args, which may contain commas
	line   int           // in the file; 0 if the value is from elsewhere
	blank  *blankSetting // nil unless the setting is named without a value
}

func (r resolved) place() string {
	if r.line == 0 {
		return r.Source
	}
	return fmt.Sprintf("%s:%d", r.Source, r.line)
}

// settingValues are resolved settings by key. They are valid, so conversions cannot fail.
type settingValues map[string]string

func valuesOf(all []resolved) settingValues {
	v := make(settingValues, len(all))
	for _, r := range all {
		v[r.Key] = r.Value
	}
	return v
}

func (v settingValues) bool(key string) bool {
	b, _ := strconv.ParseBool(v[key])
	return b
}

func (v settingValues) duration(key string) time.Duration {
	d, _ := time.ParseDuration(v[key])
	return d
}

func (v settingValues) number(key string) int64 {
	n, _ := strconv.ParseInt(v[key], 10, 64)
	return n
}

// list reads values separated by commas.
func (v settingValues) list(key string) []string {
	return strings.FieldsFunc(v[key], func(r rune) bool { return r == ',' || r == ' ' })
}

// settingFlags adds --config and a flag for each setting.
func settingFlags(cmd *cobra.Command, settings []Setting, file *string) {
	for _, s := range settings {
		help := s.Help + " (env " + s.env() + ")"
		if s.kind == boolSetting {
			cmd.Flags().Bool(s.flag(), s.Fallback == "true", help)
			continue
		}
		cmd.Flags().Var(&settingFlag{value: s.Fallback, kind: s.kind}, s.flag(), help)
	}
	configFlag(cmd, file, " (env MUSTER_CONFIG)")
	cmd.SetUsageFunc(func(cmd *cobra.Command) error { return usageBySection(cmd, settings) })
}

// configFlag adds --config.
func configFlag(cmd *cobra.Command, file *string, note string) {
	cmd.Flags().StringVar(file, "config", "", "YAML `file` of settings, whose keys are the flags with underscores"+note)
	_ = cmd.MarkFlagFilename("config", "yaml", "yml")
}

// settingFlag holds a flag's text; resolve checks it, like the values from the file and the environment.
type settingFlag struct {
	value string
	kind  settingKind
}

func (f *settingFlag) String() string         { return f.value }
func (f *settingFlag) Set(value string) error { f.value = value; return nil }

// Type is what --help calls the value.
func (f *settingFlag) Type() string {
	switch f.kind {
	case durationSetting:
		return "duration"
	case numberSetting:
		return "int"
	}
	return "string"
}

// usageBySection writes the usage of a command with its settings under headings.
func usageBySection(cmd *cobra.Command, settings []Setting) error {
	type section struct {
		heading string
		flags   *pflag.FlagSet
	}
	part := func(heading string) section {
		return section{heading, pflag.NewFlagSet(heading, pflag.ContinueOnError)}
	}
	sections := []section{part("Flags")}
	for _, s := range settings {
		if s.Section != "" {
			sections = append(sections, part(s.Section))
		}
		sections[len(sections)-1].flags.AddFlag(cmd.Flags().Lookup(s.flag()))
	}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if !slices.ContainsFunc(sections, func(s section) bool { return s.flags.Lookup(f.Name) != nil }) {
			sections[0].flags.AddFlag(f)
		}
	})
	sections = append(sections, section{"Global Flags", cmd.InheritedFlags()})

	w := cmd.OutOrStderr()
	fmt.Fprintf(w, "Usage:\n  %s\n\nExamples:\n%s\n", cmd.UseLine(), cmd.Example)
	for _, s := range sections {
		if usages := s.flags.FlagUsages(); usages != "" {
			fmt.Fprintf(w, "\n%s:\n%s", s.heading, usages)
		}
	}
	return nil
}

// given returns what the command line says of a setting.
func (s Setting) given(fl *pflag.FlagSet) (r resolved, ok bool) {
	if s.Key == envoyArgsKey {
		return resolved{Key: s.Key, Value: strings.Join(fl.Args(), ","), Source: "--", items: fl.Args()}, fl.ArgsLenAtDash() == 0 && fl.NArg() > 0
	}
	f := fl.Lookup(s.flag())
	if f == nil || !f.Changed || f.Annotations[setFromFile] != nil {
		return r, false
	}
	return resolved{Key: s.Key, Value: flagText(f), Source: "--" + f.Name}, true
}

func flagText(f *pflag.Flag) string {
	if list, ok := f.Value.(pflag.SliceValue); ok {
		return strings.Join(list.GetSlice(), ",")
	}
	return f.Value.String()
}

// resolve merges file, environment and flags. It returns the values even with an error.
func resolve(env cmdline.Env, cmd *cobra.Command, settings []Setting, file string) ([]resolved, error) {
	if file == "" && !settings[0].bound {
		file = env.Getenv("MUSTER_CONFIG")
	}
	fromFile, err := readSettings(env, file, settings, cmd.CommandPath()+" --help")
	out := make([]resolved, 0, len(settings))
	for _, s := range settings {
		r, ok := fromFile[s.Key]
		if !ok {
			r = resolved{Key: s.Key, Value: s.Fallback, Source: "default"}
		}
		err = cmp.Or(err, refuseRemovedVariable(env, s.env()))
		if v, name := s.fromEnv(env); name != "" {
			r = resolved{Key: s.Key, Value: v, Source: name}
		}
		if given, ok := s.given(cmd.Flags()); ok {
			r = given
		}
		if wrong := s.check(r.Value); wrong != nil && err == nil {
			err = withoutTokens("%s (from %s)", wrong, r.Source)
		}
		if r.Value == "" && r.Source != "default" && s.emptySelectsDefault() {
			r.blank = s.blankAt(r.place())
		}
		out = append(out, r)
	}
	return out, err
}

var tokenPattern = regexp.MustCompile(join.TokenPrefix + `[\w.=-]+`)

// withoutTokens returns a usage error about a file, in which a typing error may have made a join token
// part of a key or of another value.
func withoutTokens(format string, args ...any) error {
	return cmdline.Usagef("%s", tokenPattern.ReplaceAllString(fmt.Sprintf(format, args...), "***"))
}

// readSettings reads a file strictly: an unknown key is an error with its place.
func readSettings(env cmdline.Env, file string, settings []Setting, help string) (map[string]resolved, error) {
	if file == "" {
		return nil, nil
	}
	f, err := os.Open(env.Path(file))
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, 1<<20))
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	read, problems := resource.DecodeSettings(file, data)
	if len(problems) > 0 {
		return nil, withoutTokens("%s", problems)
	}
	values := make(map[string]resolved, len(read))
	for _, given := range read {
		i := indexOfKey(settings, given.Key)
		if i < 0 {
			err = cmp.Or(err, unknownSetting(file, given, settings, help))
			continue
		}
		s := settings[i]
		r := resolved{Key: s.Key, Value: given.Value, Source: file, line: given.Line}
		if s.Key == envoyArgsKey {
			r.items = resource.SettingItems(data, s.Key)
		}
		values[s.Key] = r
	}
	for _, given := range resource.NullSettings(data) {
		if i := indexOfKey(settings, given.Key); i < 0 {
			err = cmp.Or(err, unknownSetting(file, given, settings, help))
		} else if values[given.Key].line == 0 {
			s := settings[i]
			values[s.Key] = resolved{Key: s.Key, Value: s.Fallback, Source: "default", blank: s.blankAt(fmt.Sprintf("%s:%d", file, given.Line))}
		}
	}
	return values, err
}

// indexOfKey returns the index of the setting with a key; -1 if there is none.
func indexOfKey(settings []Setting, key string) int {
	return slices.IndexFunc(settings, func(s Setting) bool { return s.Key == key })
}

func unknownSetting(file string, given resource.Setting, settings []Setting, help string) error {
	var keys []string
	for _, s := range settings {
		keys = append(keys, s.Key)
	}
	hint := ""
	if near := resource.Nearest(given.Key, keys); near != "" {
		hint = fmt.Sprintf(" (did you mean %q?)", near)
	}
	return &cmdline.UsageError{Err: withoutTokens("%s:%d: unknown setting %q%s", file, given.Line, given.Key, hint), Try: cmdline.OrChangelog(help, "setting")}
}
