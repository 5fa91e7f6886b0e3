package handover

import (
	"errors"
	"fmt"
	"slices"

	"github.com/musterhq/muster/dataplane/gateway"
	"github.com/musterhq/muster/wire"
)

// servingStatus is how well a process serves. Releases exchange it as JSON, so fields can only be added.
type servingStatus struct {
	Group      string `json:"group"`
	Configured bool   `json:"configured"`
	Epoch      uint64 `json:"epoch"`
	Revision   uint64 `json:"revision"`
	// Missing are the refused resources of which no version is in service, with the reasons.
	Missing []missing `json:"missing"`
	// NotReady is why /readyz fails; empty if it succeeds.
	NotReady string `json:"not_ready"`
	// Connected: a server has confirmed the configuration, and its stream is open.
	Connected bool `json:"connected"`
	// Unreachable is why the last attempt to subscribe failed.
	Unreachable string `json:"unreachable"`
	// Resolved has the names of nodes for which the process has addresses, by cluster.
	Resolved map[string][]string `json:"resolved,omitempty"`
	// unresolved are the other names.
	unresolved []gateway.UpstreamName
}

type missing struct {
	TypeURL string `json:"type_url"`
	Name    string `json:"name"`
	reason  string
}

// errUnfit marks a shortfall that waiting does not cure.
var errUnfit = errors.New("it would serve less")

// shortfall returns nil if a process serves at least as well as the one that it is to replace.
func (s servingStatus) shortfall(old servingStatus) error {
	sameGroup := s.Group == old.Group
	switch {
	case !s.Configured && (old.Configured || s.Unreachable == ""):
		return s.waiting("it has no configuration")
	case sameGroup && wire.NewVersion(s.Epoch, s.Revision).Less(wire.NewVersion(old.Epoch, old.Revision)):
		return s.waiting(fmt.Sprintf("it has revision %d, and the old process %d", s.Revision, old.Revision))
	}
	for _, m := range s.Missing {
		if old.Configured && sameGroup && !slices.Contains(old.Missing, missing{TypeURL: m.TypeURL, Name: m.Name}) {
			return fmt.Errorf("%w: it refuses %q: %s", errUnfit, m.Name, m.reason)
		}
	}
	for _, n := range s.unresolved {
		if !sameGroup || !slices.Contains(old.Resolved[n.Cluster], n.Name) {
			continue
		}
		if n.Pending {
			return fmt.Errorf("it is still resolving %s of %s", n.Name, n.Cluster)
		}
		return fmt.Errorf("%w: it cannot resolve %s of %s, whose addresses the old process still has; try again when DNS works", errUnfit, n.Name, n.Cluster)
	}
	switch {
	case s.NotReady != "" && old.NotReady == "":
		return fmt.Errorf("%w: %s", errUnfit, s.NotReady)
	case old.Connected && !s.Connected:
		return s.waiting("no server has confirmed its configuration")
	}
	return nil
}

func (s servingStatus) waiting(why string) error {
	if s.Unreachable == "" {
		return errors.New(why)
	}
	return fmt.Errorf("%s: %s", why, s.Unreachable)
}

// status reports how well this process serves.
func (p *Process) status() servingStatus {
	status, state := p.gateway.Client().Status(), p.gateway.Client().State()
	s := servingStatus{
		Group: p.group, Configured: status.Configured, Epoch: status.Epoch, Revision: status.Revision,
		Connected: status.Server != "" && status.Configured && !status.Cached, Resolved: map[string][]string{},
	}
	for _, r := range status.Refused {
		if _, served := state.Get(r.TypeURL, r.Name); !served {
			s.Missing = append(s.Missing, missing{r.TypeURL, r.Name, r.Reason})
		}
	}
	for _, n := range p.gateway.UpstreamNames() {
		if n.Resolved {
			s.Resolved[n.Cluster] = append(s.Resolved[n.Cluster], n.Name)
		} else {
			s.unresolved = append(s.unresolved, n)
		}
	}
	if err := p.gateway.Ready(); err != nil {
		s.NotReady = err.Error()
	}
	if status.LastError != nil {
		s.Unreachable = status.LastError.Error()
	}
	return s
}
