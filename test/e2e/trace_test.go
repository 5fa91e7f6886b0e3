package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/behaviour"
)

// runTraced runs a case, and compares each response with the trace of its request. The traces are made before
// the configuration changes and at the end, so that they do not delay requests that count against a limit.
func (g *testGroup) runTraced(ctx context.Context, c *behaviour.Case, w *behaviour.World, gate behaviour.Gate) error {
	w.TakeExchanges()
	var wrong []error
	compare := func() {
		for _, e := range w.TakeExchanges() {
			resp, err := g.site.Inspect.TraceRequest(ctx, &musterv1.TraceRequestRequest{
				Group: g.id, Method: e.Method, Url: e.URL, Headers: e.Headers, ClientAddress: e.Client,
			})
			if err == nil {
				err = contradiction(e, resp)
			}
			if err != nil {
				wrong = append(wrong, fmt.Errorf("the trace of %s: %w\n  the exchange: %.500s\n  the trace: %v", e.Step, err, fmt.Sprintf("%+v", e), resp))
			}
		}
	}
	err := c.Run(ctx, w, gate, func(ctx context.Context, config string) error {
		compare()
		return g.apply(ctx, config)
	})
	if err != nil {
		return err
	}
	compare()
	return errors.Join(wrong...)
}

// contradiction returns how a trace disagrees with what a data plane did. A trace runs no plugin, so a
// plugin that it lists as running explains a response of the kind that this plugin can give. The trace itself
// accounts for the responses of cors.
func contradiction(e behaviour.Exchange, trace *musterv1.TraceRequestResponse) error {
	runs := func(traits catalog.Traits, names ...string) bool {
		return slices.ContainsFunc(trace.GetPlugins(), func(p *musterv1.TracedPlugin) bool {
			return p.GetSkipped() == "" && p.GetName() != "cors" && (catalog.PluginNamed(p.GetName()).Is(traits) || slices.Contains(names, p.GetName()))
		})
	}
	notes := strings.Join(trace.GetNotes(), " ")
	explained := runs(catalog.Guard|catalog.Responds, "response-rewrite") || (e.Status == http.StatusBadRequest && strings.Contains(notes, "proxy-rewrite computes it")) ||
		(e.Status == 0 && regexp.MustCompile("requires a client certificate|PROXY protocol|No listener has port").MatchString(notes)) ||
		(e.Status == http.StatusPermanentRedirect && strings.Contains(notes, "308")) ||
		(e.Status == http.StatusMisdirectedRequest && strings.Contains(notes, "421"))
	switch forwarded := trace.GetOutcome() == musterv1.TraceOutcome_TRACE_OUTCOME_FORWARDED; {
	case strings.Contains(trace.GetReason(), "stream routes"), strings.Contains(trace.GetReason(), "protocol is t"):
		return nil // it makes no claim about connections that are forwarded whole
	case e.Status == http.StatusServiceUnavailable && strings.Contains(notes, "Envoy responds with 503"):
	case e.Status >= http.StatusMultipleChoices && runs(0, "forward-auth"):
		return nil // the backend may be the one that it asks
	case (e.BackendPort != "" || e.Status == http.StatusSwitchingProtocols) && !forwarded:
		return errors.New("a backend responded")
	case e.Status == http.StatusSwitchingProtocols:
	case e.BackendPort != "":
		anyPath := e.BackendPath == "" || strings.Contains(notes, "proxy-rewrite computes it")
		if !slices.ContainsFunc(trace.GetUpstreams(), func(up *musterv1.TracedUpstream) bool {
			return (anyPath || up.GetPath() == e.BackendPath) &&
				slices.ContainsFunc(up.GetNodes(), func(n *musterv1.TracedNode) bool { return strings.HasSuffix(n.GetAddress(), ":"+e.BackendPort) })
		}) {
			return errors.New("none of its upstreams has the node that responded, with the path that it saw")
		}
	case !forwarded && e.Status != 0 && e.Status != int(trace.GetStatus()) && !regexp.MustCompile("status may be another|421").MatchString(notes):
		return errors.New("the status differs, and no note says that it may")
	case explained:
	case !forwarded && e.Status != int(trace.GetStatus()):
		return errors.New("the status differs")
	case forwarded && e.Status < http.StatusInternalServerError:
		return errors.New("the data plane responded itself, and no plugin explains that")
	}
	return nil
}
