package e2e

import (
	"net/http"
	"slices"
	"testing"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/types/known/structpb"

	compileplugin "github.com/musterhq/muster/server/compile/plugin"
)

// exceptionFor returns the documented reason why a plugin lifts a guard, or "" if there is none. The first two reasons are in
// docs/reference/plugins.md, and the others are under "Execution order" in docs/operate/agent-plugins.md.
func (l *pairLab) exceptionFor(t *testing.T, b guardBypass) string {
	t.Helper()
	guard, other := b.pair.guard, b.pair.other
	competing := guard.name == other.name && !guard.place.isGlobal()
	switch {
	case competing && other.place > guard.place && !yieldsToRoute(other):
		return "a route's plugin replaces its service's, and a consumer's replaces both"
	case competing && yieldsToRoute(guard) && !other.place.isGlobal():
		return "a consumer's body limit applies only to routes that have none"
	case slices.Compare(executionOrder(t, other), executionOrder(t, guard)) >= 0:
		return ""
	case guard.name == "ip-restriction" && other.name == "real-ip":
		return "a guard sees the client address that an earlier plugin has set"
	case guard.name == "consumer-restriction" && l.findsOtherConsumer(t, other, b.request):
		return "a guard sees the consumer that an earlier plugin has found"
	case other.name == "proxy-cache" && l.isCachedHead(t, b):
		return "a cache answers HEAD from the response to a GET that the guard admits"
	case l.admitsChanged(t, b):
		return "a guard sees the method and headers that an earlier plugin has set"
	}
	return ""
}

// yieldsToRoute reports whether a plugin is a consumer's that, as in APISIX, gives way to the route's or the service's.
func yieldsToRoute(p placedPlugin) bool {
	return p.name == "client-control" && p.place == onConsumer
}

// executionOrder returns a key by which plugins sort in the order in which they run.
func executionOrder(t *testing.T, p placedPlugin) []int {
	t.Helper()
	var fields map[string]any
	if err := yaml.Unmarshal([]byte(p.config), &fields); err != nil {
		t.Fatal(err)
	}
	config, err := structpb.NewStruct(fields)
	if err != nil {
		t.Fatal(err)
	}
	position := compileplugin.Configured{Name: p.name, Config: config}.Position()
	if p.place.isGlobal() {
		return []int{position.Step, 0, position.Rank}
	}
	return []int{position.Step, 1, position.Rank}
}

// findsOtherConsumer reports whether a plugin takes a request for another consumer than the key-auth of a guard alone does.
func (l *pairLab) findsOtherConsumer(t *testing.T, p placedPlugin, request int) bool {
	t.Helper()
	usual, found := l.forwardedBy(t, keyAuthSetup(), false)[request], l.forwardedAlone(t, p)[request]
	return p.findsConsumer() && found != nil && found.Header[compileplugin.ConsumerHeader] != usual.Header[compileplugin.ConsumerHeader]
}

// isCachedHead reports whether a request is a HEAD that the pair refuses while its cache is empty, and that the guard alone
// admits as a GET.
func (l *pairLab) isCachedHead(t *testing.T, b guardBypass) bool {
	t.Helper()
	request := l.requests[b.request]
	if request.Method != http.MethodHead || l.send(t, b.plane, l.serve(t, b.pair.setup())[0], request, false) != nil {
		return false
	}
	request.Method = http.MethodGet
	return l.send(t, b.plane, l.serve(t, b.pair.guard.alone())[0], request, false) != nil
}

// admitsChanged reports whether the guard alone admits the request as the other plugin alone forwards it.
func (l *pairLab) admitsChanged(t *testing.T, b guardBypass) bool {
	t.Helper()
	changed := l.forwardedAlone(t, b.pair.other)[b.request]
	if changed == nil {
		return false
	}
	host := l.serve(t, b.pair.guard.alone())[0]
	return l.send(t, b.plane, host, *changed, b.pair.guard.isLimit()) != nil
}
