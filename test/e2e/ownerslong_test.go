//go:build e2e

package e2e

import "testing"

// TestOwners_ATenantCannotWeakenThemOnEnvoy is a longer TestOwners_ATenantCannotWeakenThem, with Envoys beside the gateway.
func TestOwners_ATenantCannotWeakenThemOnEnvoy(t *testing.T) {
	t.Parallel()
	for name, rounds := range map[string]int{"alone": 8, "agents": 4} {
		t.Run(name, func(t *testing.T) {
			w := newTenancy(t)
			w.agents, w.withoutCode = name == "agents", name == "alone"
			w.planes = w.site.planes(t, tenantGroup)
			if len(w.planes) < 2 {
				t.Skip("it needs an Envoy")
			}
			w.run(rounds)
		})
	}
}
