package translate_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/musterhq/muster/ingress/translate"
)

func TestStatus_KeepsConditionsOfOtherControllers(t *testing.T) {
	plan := translate.Translate(load(`- {kind: Gateway, metadata: {namespace: shop, name: web, generation: 2},
    spec: {gatewayClassName: muster, listeners: [{name: a, port: 80, protocol: HTTP}]}}`), options(), nil)
	report := plan.Reports[translate.Key{Kind: "Gateway", Namespace: "shop", Name: "web"}]
	foreign := metav1.Condition{Type: "dns.example.com/Published", Status: metav1.ConditionTrue, ObservedGeneration: 1}
	statusWith := func(first metav1.Condition, more ...metav1.Condition) translate.Status {
		s := report.Status(translate.Status{}, translate.Delivery{}, time.Time{})
		s.Conditions = append([]metav1.Condition{first}, s.Conditions...)
		s.Listeners[0].Conditions = append(s.Listeners[0].Conditions, more...)
		return s
	}

	resolvedConflict := metav1.Condition{Type: "Conflicted", Status: metav1.ConditionTrue}
	got := report.Status(statusWith(foreign, foreign, resolvedConflict), translate.Delivery{}, time.Time{})
	if diff := cmp.Diff(statusWith(foreign, foreign), got); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
}
