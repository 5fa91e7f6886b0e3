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
// shared with other commands. old has the earlier key of a key.
func boundSettings(fl *pflag.FlagSet, old map[string]string) []Setting {
	var settings []Setting
	fl.VisitAll(func(f *pflag.Flag) {
		key := strings.ReplaceAll(f.Name, "-", "_")
		s := Setting{Key: key, Help: f.Usage, Fallback: flagText(f), Old: old[key], Hidden: f.Hidden, bound: true}
		s.kind = map[string]settingKind{"bool": boolSetting, "duration": durationSetting, "int": numberSetting}[f.Value.Type()]
		s.signed = true // the command checks the range
		if key == "label" {
			s.Key, s.Old, s.Help = labelsKey, key, "list of KEY=VALUE labels, by which steps of rollouts select the data plane (flag --label)"
		}
		if key == "servers_ca_file" || key == "servers_cert_file" || key == "servers_key_file" {
			s.Old = "xds" + strings.TrimPrefix(key, "servers")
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
	// Hidden flags set a part of what a listed flag sets, so they go first and must still hold at the end.
	for _, hidden := range []bool{true, false} {
		for i, r := range values {
			s := settings[i]
			if r.line == 0 || s.Hidden != hidden || s.Key == envoyArgsKey || (r.Value == "" && s.Fallback == "") {
				continue
			}
			if err := fl.Lookup(s.flag()).Value.Set(r.Value); err != nil {
				return values, withoutTokens("%s:%d: %s: %s", file, r.line, r.Key, err)
			}
			fl.Lookup(s.flag()).Changed = true
			_ = fl.SetAnnotation(s.flag(), setFromFile, []string{file})
		}
	}
	for i, r := range values {
		if s := settings[i]; s.Hidden && r.line > 0 && r.Value != s.Fallback && flagText(fl.Lookup(s.flag())) != r.Value {
			return values, cmdline.Usagef("%s:%d: %s contradicts http_addr or https_addr: remove it", file, r.line, r.Key)
		}
	}
	return values, nil
}
