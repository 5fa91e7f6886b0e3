package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/musterhq/muster/internal/names"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/discovery"
	"github.com/musterhq/muster/server/internal/rollout"
)

const (
	// webhookTimeout bounds a call of a plan's webhook, which delays a revert by as much.
	webhookTimeout = 5 * time.Second
	// webhookInterval is the time until it is asked again.
	webhookInterval = 10 * time.Second
)

// webhook asks a plan's webhook whether a step may pass.
type webhook struct {
	hosts  discovery.Hosts
	names  *names.Resolver
	asked  time.Time
	status string // why the last call did not let the step pass
}

// decide keeps the verdict if the webhook consents, and otherwise turns it into a revert or a wait. An approved
// step does not wait, but the webhook can still reject it.
func (h *webhook) decide(ctx context.Context, group string, r *musterv1.Rollout, v *rollout.Verdict) {
	if r.GetApproved() || time.Since(h.asked) >= webhookInterval {
		code, err := h.post(ctx, group, r, v.Progress)
		switch {
		case err != nil:
			h.status = "waiting for the webhook: " + err.Error()
		case code == http.StatusOK || code == http.StatusNoContent:
			return
		case code/100 == 4 && code != http.StatusRequestTimeout && code != http.StatusTooManyRequests:
			v.Transition.Action, v.Transition.Cohort = musterv1.RolloutAction_ROLLOUT_ACTION_REVERT, nil
			v.Progress.Status = fmt.Sprintf("the webhook responded with %d", code)
			return
		default:
			h.status = fmt.Sprintf("waiting for the webhook, which responded with %d", code)
		}
		h.asked = time.Now()
	}
	if !r.GetApproved() {
		v.Transition, v.Progress.Status = nil, h.status
	}
}

// post follows no redirect and reads no body, so that an editor of a group learns nothing but a status code.
func (h *webhook) post(ctx context.Context, group string, r *musterv1.Rollout, p *musterv1.RolloutProgress) (int, error) {
	url := r.GetPlan().GetWebhook()
	if !h.hosts.Allows(url) {
		return 0, errors.New("its host is not in the leader's rollout_webhook_hosts" + h.hosts.Hint(url))
	}
	body, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(&musterv1.GetRolloutResponse{Rollout: rollout.Shown(r), Progress: p})
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, webhookTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return 0, err
	}
	req.Header = http.Header{"Content-Type": {"application/json"}, "Muster-Group": {group}}
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: h.names.Dial, ForceAttemptHTTP2: true, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10,
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return 0, err
	}
	_ = resp.Body.Close()
	return resp.StatusCode, nil
}
