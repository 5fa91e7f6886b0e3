package gateway

import (
	"context"
	"errors"
	"slices"

	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/wire"
)

// RepeatProbe makes an active check once, as a gateway would, and says why it fails. The result is empty if the check passes or cannot be made.
// An agent uses it because its Envoy keeps no such errors.
func RepeatProbe(ctx context.Context, probe node.Probe) (failure string, err error) {
	g := &Gateway{checker: newChecker(nil), deadPeerLimit: deadPeerLimit}
	cfg, err := g.decodeCluster(&anypb.Any{TypeUrl: wire.ClusterType, Value: probe.Cluster})
	if err != nil {
		return "", err
	}
	if cfg.check == nil {
		return "", errors.New("the cluster has no active check")
	}
	t := emptyTable()
	if tls := cfg.check.tls; tls != nil {
		for _, name := range slices.Concat(tls.common.certificateSecrets, []string{tls.common.validationSecret}) {
			if s, err := g.decodeSecret(&anypb.Any{TypeUrl: wire.SecretType, Value: probe.Secret(name)}); err == nil {
				t.secrets, _, _ = t.secrets.Insert([]byte(name), s)
			}
		}
	}
	g.table.Store(t)
	e, err := newEndpoint(&endpointv3.LbEndpoint{HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: probe.Endpoint}}, true)
	if err != nil {
		return "", err
	}
	e.address = probe.Address
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	p := g.newProber(ctx, cfg, &e)
	defer p.close()
	if err := p.run(ctx); err != nil && ctx.Err() == nil {
		return p.explain(err), nil
	}
	return "", ctx.Err()
}
