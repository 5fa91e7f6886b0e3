package fleet

import musterv1 "github.com/musterhq/muster/proto/muster/v1"

// Describe is the old name of TraceRefusal.
//
// Deprecated: use TraceRefusal.
type Describe = TraceRefusal

// useOldFields sets each unset field from its deprecated counterpart.
func (c *Config) useOldFields() {
	if c.TraceRefusal == nil {
		c.TraceRefusal = c.Describe
	}
	if c.Warnings == nil {
		c.Warnings = c.Warn
	}
	if c.CommittedAt == nil {
		c.CommittedAt = c.Committed
	}
}

// Hurry is the old name of SetUpstreamWaiting.
//
// Deprecated: use SetUpstreamWaiting.
func (r *Registry) Hurry(is bool) { r.SetUpstreamWaiting(is) }

// Learn is the old name of MergePeer.
//
// Deprecated: use MergePeer.
func (r *Registry) Learn(server, instance string, planes []*musterv1.DataPlane) (complete bool) {
	return r.MergePeer(server, instance, planes)
}

// LearnRelays is the old name of MergePeerRelays.
//
// Deprecated: use MergePeerRelays.
func (r *Registry) LearnRelays(server string, states []*musterv1.RelayState) {
	r.MergePeerRelays(server, states)
}

// Lost is the old name of PeerLost.
//
// Deprecated: use PeerLost.
func (r *Registry) Lost(server string) { r.PeerLost(server) }

// Remember is the old name of Export.
//
// Deprecated: use Export.
func (r *Registry) Remember() *musterv1.RememberedFleet { return r.Export() }

// Recall is the old name of Import.
//
// Deprecated: use Import.
func (r *Registry) Recall(f *musterv1.RememberedFleet) { r.Import(f) }
