//go:build e2e

package e2e

import "testing"

// TestOwners_ATenantCannotWeakenThemOnEnvoy is a longer TestOwners_ATenantCannotWeakenThem, with Envoys beside the gateway.
func TestOwners_ATenantCannotWeakenThemOnEnvoy(t *testing.T) {
	t.Parallel()
	w := newTenancy(t)
	w.planes = w.site.planes(t, tenantGroup)
	if len(w.planes) < 2 {
		t.Skip("it needs an Envoy")
	}
	w.run(8)
}
