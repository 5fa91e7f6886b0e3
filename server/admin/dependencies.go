package admin

import (
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/fleet"
)

// The released interface Fleet lacks the methods for dependencies.

// reportDependency records the outcome of the leader's call to an external service on which a group
// depends; err is nil after a success. Everyone who can see the group can read err.
func (s *Service) reportDependency(group, kind, address string, err error) {
	if registry, ok := s.cfg.Fleet.(*fleet.Registry); ok {
		registry.Dependencies().Report(group, kind, address, err)
	}
}

// resetDependencies is for a server that is not the leader, and so calls no services for groups.
func (s *Service) resetDependencies() {
	if registry, ok := s.cfg.Fleet.(*fleet.Registry); ok {
		registry.Dependencies().Reset()
	}
}

// failingDependencies returns those of all servers, by group.
func (s *Service) failingDependencies() map[string][]*musterv1.FailingDependency {
	if registry, ok := s.cfg.Fleet.(*fleet.Registry); ok {
		return registry.ServerDependencies()
	}
	return nil
}
