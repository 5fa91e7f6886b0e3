package doctor

import musterv1 "github.com/musterhq/muster/proto/muster/v1"

// Pages of the console, as in Finding.console_page.
const (
	dataPlanesPage = "data-planes"
	historyPage    = "history"
	rolloutPage    = "rollout"
	settingsPage   = "settings"
	upstreamsPage  = "upstreams"
)

// remedy is what to do about a finding.
type remedy struct {
	action string
	// inConsole replaces an action that names a command, if the console can do the same. page is where, unless that
	// is the page of the finding's object or data plane.
	inConsole, page string
}

// addRemedy is add for a finding that the console can link. The caller may set its objects and data planes.
func (f *findings) addRemedy(severity musterv1.Severity, group string, r remedy, format string, args ...any) *musterv1.Finding {
	f.add(severity, group, r.action, format, args...)
	added := f.list[len(f.list)-1]
	added.ConsoleAction, added.ConsolePage = r.inConsole, r.page
	return added
}

// objects returns the value of Finding.objects for a key, which may be nil.
func objects(key *musterv1.ResourceKey) []*musterv1.ResourceKey {
	if key == nil {
		return nil
	}
	return []*musterv1.ResourceKey{key}
}
