package catalog

import (
	"slices"
	"testing"
)

func TestPlugins_RowsAreConsistent(t *testing.T) {
	for i, p := range plugins {
		if i > 0 && plugins[i-1].Name >= p.Name {
			t.Errorf("%s is out of order", p.Name)
		}
		if p.Present() == (p.Alternative != "") {
			t.Errorf("%s must have either Agent or Alternative", p.Name)
		}
		if (p.Is(Credential) && !p.Is(Authenticates)) || (p.Is(Authenticates) && !p.Is(Guard)) {
			t.Errorf("%s: a credential authenticates, and authentication is a guard", p.Name)
		}
		if p.Is(Optional) && IsGuard(p.Name) {
			t.Errorf("%s is a guard, and must not be optional", p.Name)
		}
	}
}

func TestIsGuard(t *testing.T) {
	for name, want := range map[string]bool{
		"key-auth": true, "acl": true, "chaitin-waf": true, "serverless-pre-function": true, "company-sso": true, "": true,
		"cors": false, "limit-count": false, "echo": false, "datadog": false,
	} {
		if got := IsGuard(name); got != want {
			t.Errorf("IsGuard(%q) = %v, want %v", name, got, want)
		}
	}
}

func TestCompareOrder_PhaseBeforePriority(t *testing.T) {
	want := []string{"real-ip", "key-auth", "redirect", "mocking", "ip-restriction", "forward-auth", "traffic-split", "gzip", "http-logger"}
	got := slices.Sorted(slices.Values(want))
	slices.SortFunc(got, CompareOrder)
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
