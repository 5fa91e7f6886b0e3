package translate_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/musterhq/muster/ingress/translate"
)

// listeners returns them by their names, which say what they are. They have the port 443, or that after a colon.
func listeners(names string) (list string) {
	for name := range strings.FieldsSeq(names) {
		name, port, _ := strings.Cut(name, ":")
		list += fmt.Sprintf("{name: %s, port: %s, %s},", name, cmp.Or(port, "443"), map[string]string{
			"http":    "protocol: HTTP, hostname: http.test",
			"tcp":     "protocol: TCP",
			"https":   "protocol: HTTPS, hostname: https.test, tls: {certificateRefs: [{name: tls}]}",
			"partial": "protocol: HTTPS, hostname: partial.test, tls: {certificateRefs: [{name: pending}, {name: tls}, {namespace: other, name: tls}]}",
			"pending": "protocol: HTTPS, hostname: pending.test, tls: {certificateRefs: [{name: pending}]}",
			"refused": "protocol: HTTPS, hostname: https.test, tls: {certificateRefs: [{name: tls}], options: {a: b}}",
			"tls":     "protocol: TLS, hostname: tls.test, tls: {mode: Passthrough}",
		}[name])
	}
	return list
}

func TestTranslate_AListenerThatCannotBeServedTakesDownNoOther(t *testing.T) {
	// Each step has the listeners of a Gateway, and after a slash those of a ListenerSet. It starts from the status of the step before.
	for _, c := range []struct {
		steps []string
		want  string
	}{
		{[]string{"tls https"}, "https"},
		{[]string{"https", "tls https"}, "https"},
		{[]string{"tls", "tls https"}, "tls"},
		{[]string{"tls", "tls https", "https"}, "https"},
		{[]string{"https", "http https tcp"}, "https"},
		{[]string{"https http:80", "https http"}, "https"},
		{[]string{"pending", "pending tls"}, "tls"},
		{[]string{"https / tls", "refused / tls", "refused / tls", "https / tls"}, "https"},
		{[]string{"http tcp"}, ""},
		{[]string{"tls pending"}, "tls"},
		{[]string{"pending https partial"}, "https partial"},
		{[]string{"/ https", "tls / https"}, "https"},
		{[]string{"/ http", "pending / http"}, "http"},
		{[]string{"/ tcp", "https / tcp"}, "https"},
		{[]string{"https", "https / tcp"}, "https"},
	} {
		statuses, programmed := map[string]translate.Status{}, []string(nil)
		for _, step := range append(c.steps, c.steps[len(c.steps)-1]) { // the outcome must last
			own, set, _ := strings.Cut(step, "/")
			plan := translate.Translate(load(fmt.Sprintf(`- {kind: Gateway, metadata: {namespace: shop, name: web}, status: %s,
    spec: {gatewayClassName: muster, allowedListeners: {namespaces: {from: Same}}, listeners: [%s]}}
- {kind: ListenerSet, metadata: {namespace: shop, name: more}, status: %s, spec: {parentRef: {name: web}, listeners: [%s]}}`,
				must(json.Marshal(statuses["Gateway"])), listeners(own), must(json.Marshal(statuses["ListenerSet"])), listeners(set))), options(), nil)
			groupOf(t, plan)
			programmed = nil
			for key, report := range plan.Reports {
				statuses[key.Kind] = report.Status(translate.Status{}, translate.Delivery{}, time.Now())
				for _, l := range statuses[key.Kind].Listeners {
					if meta.IsStatusConditionTrue(l.Conditions, "Programmed") {
						programmed = append(programmed, string(l.Name))
					}
					if lacks := l.Name == "partial" || l.Name == "pending"; meta.IsStatusConditionFalse(l.Conditions, "ResolvedRefs") != lacks {
						t.Errorf("%q: the listener %s has %v", c.steps, l.Name, l.Conditions)
					}
				}
			}
		}
		slices.Sort(programmed)
		if strings.Join(programmed, " ") != c.want {
			t.Errorf("%q: %v are served, want %q", c.steps, programmed, c.want)
		}
	}
}
