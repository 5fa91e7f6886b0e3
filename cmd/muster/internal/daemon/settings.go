package daemon

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/resource"
)

// Setting is set in a file by its key, in the environment as MUSTER_<KEY>, or by the flag --<key>
// with dashes. A flag wins over the environment, the environment over the file.
type Setting struct {
	Key, Help, Fallback string
	kind                settingKind
	// signed lets a number or duration be negative.
	signed bool
	// Section is the heading in --help above this setting and the following ones.
	Section string
}

type settingKind int

const (
	textSetting settingKind = iota
	boolSetting
	durationSetting
	numberSetting
)

func (s Setting) flag() string { return strings.ReplaceAll(s.Key, "_", "-") }
func (s Setting) env() string  { return "MUSTER_" + strings.ToUpper(s.Key) }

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
	Key    string `json:"key"`
	Value  string `json:"value"`
	Source string `json:"source"`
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
	cmd.Flags().StringVar(file, "config", "", "configuration `file`, YAML (env MUSTER_CONFIG)")
	_ = cmd.MarkFlagFilename("config", "yaml", "yml")
	for _, s := range settings {
		help := s.Help + " (env " + s.env() + ")"
		if s.kind == boolSetting {
			cmd.Flags().Bool(s.flag(), s.Fallback == "true", help)
			continue
		}
		cmd.Flags().Var(&settingFlag{value: s.Fallback, kind: s.kind}, s.flag(), help)
	}
	cmd.SetUsageFunc(func(cmd *cobra.Command) error { return usageBySection(cmd, settings) })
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

// resolve merges file, environment and flags. It returns the values even with an error.
func resolve(env cmdline.Env, cmd *cobra.Command, settings []Setting, file string) ([]resolved, error) {
	if file == "" {
		file = env.Getenv("MUSTER_CONFIG")
	}
	fromFile, err := readSettings(env, file, settings, cmd.CommandPath()+" --help")
	out := make([]resolved, 0, len(settings))
	for _, s := range settings {
		r := resolved{Key: s.Key, Value: s.Fallback, Source: "default"}
		if v, ok := fromFile[s.Key]; ok {
			r.Value, r.Source = v, file
		}
		if v, ok := env.LookupEnv(s.env()); ok {
			r.Value, r.Source = v, s.env()
		}
		if f := cmd.Flags().Lookup(s.flag()); f != nil && f.Changed {
			r.Value, r.Source = f.Value.String(), "--"+s.flag()
		}
		if wrong := s.check(r.Value); wrong != nil && err == nil {
			err = cmdline.Usagef("%s (from %s)", wrong, r.Source)
		}
		out = append(out, r)
	}
	return out, err
}

// readSettings reads a file strictly: an unknown key is an error with its place.
func readSettings(env cmdline.Env, file string, settings []Setting, help string) (map[string]string, error) {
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
		return nil, cmdline.Usagef("%s", problems)
	}
	values := make(map[string]string, len(read))
	for _, given := range read {
		key := cmdline.NewName(given.Key)
		if err == nil && !slices.ContainsFunc(settings, func(s Setting) bool { return s.Key == key }) {
			err = &cmdline.UsageError{Err: fmt.Errorf("%s:%d: unknown setting %q", file, given.Line, given.Key), Try: help}
		}
		if _, set := values[key]; !set || key == given.Key {
			values[key] = given.Value
		}
	}
	return values, err
}
