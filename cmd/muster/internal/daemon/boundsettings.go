package daemon

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
)

// setFromFile is the annotation of a flag that loadIntoFlags has set.
const setFromFile = "set-from-file"

// boundSettings makes a setting of each flag of an agent or gateway, whose flags are bound to variables and
// shared with other commands.
func boundSettings(fl *pflag.FlagSet) []Setting {
	var settings []Setting
	fl.VisitAll(func(f *pflag.Flag) {
		key := strings.ReplaceAll(f.Name, "-", "_")
		s := Setting{Key: key, Help: f.Usage, Fallback: flagText(f), bound: true}
		s.kind = map[string]settingKind{"bool": boolSetting, "duration": durationSetting, "int": numberSetting}[f.Value.Type()]
		s.signed = true // the command checks the range
		if key == "label" {
			s.Key, s.Help = labelsKey, "list of KEY=VALUE labels, by which steps of rollouts select the data plane (flag --label)"
		}
		settings = append(settings, s)
	})
	return append(settings, Setting{Key: "insecure", Help: "allow plaintext to an address that is not loopback", Fallback: "false", kind: boolSetting, bound: true})
}

// loadIntoFlags resolves bound settings, and sets the flags of those that come from the file.
// It returns the values even with an error.
func loadIntoFlags(a *cmdline.App, cmd *cobra.Command, settings []Setting, file string) ([]resolved, error) {
	values, err := resolve(a.Env, cmd, settings, file)
	if err != nil {
		return values, err
	}
	fl := cmd.Flags()
	for i, r := range values {
		s := settings[i]
		if r.line == 0 || s.Key == envoyArgsKey || (r.Value == "" && s.Fallback == "") {
			continue
		}
		if err := fl.Lookup(s.flag()).Value.Set(r.Value); err != nil {
			return values, withoutTokens("%s:%d: %s: %s", file, r.line, r.Key, err)
		}
		fl.Lookup(s.flag()).Changed = true
		_ = fl.SetAnnotation(s.flag(), setFromFile, []string{file})
	}
	return values, nil
}
