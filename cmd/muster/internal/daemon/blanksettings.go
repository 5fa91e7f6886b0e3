package daemon

import (
	"cmp"
	"log/slog"
	"regexp"
)

// describedDefault matches the part of a help text that describes a default which is no constant.
var describedDefault = regexp.MustCompile(`\(default:? ([^)]+)\)`)

// defaultText returns the setting's default as the reference gives it; empty if it has none.
func (s Setting) defaultText() string {
	if m := describedDefault.FindStringSubmatch(s.Help); m != nil {
		return m[1]
	}
	return s.Fallback
}

// emptySelectsDefault reports whether "" means the setting's default.
func (s Setting) emptySelectsDefault() bool {
	return s.defaultText() != "" && !s.emptyDisables
}

// blankSetting is a setting that is named without a value, as by a template with an unset variable, and so has its
// default. That is only a warning, because files of earlier releases must keep working.
type blankSetting struct {
	// place is a file and line, a variable or a flag.
	place, fallback string
}

func (s Setting) blankAt(place string) *blankSetting {
	return &blankSetting{place: place, fallback: cmp.Or(s.defaultText(), "none")}
}

func warnOfBlanks(log *slog.Logger, values []resolved) {
	for _, r := range values {
		if r.blank != nil {
			log.Warn("a setting has no value, so its default is used; give it one or remove it", "setting", r.Key, "at", r.blank.place, "default", r.blank.fallback)
		}
	}
}
