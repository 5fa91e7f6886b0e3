package upgrade

import (
	"slices"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

func TestChangedDefaults_ListGuardsThatGetStricter(t *testing.T) {
	for plugins, want := range map[string]string{
		`"real-ip": {"source": "http_x_client"}`:                                        "plugins.real-ip.trusted_addresses",
		`"real-ip": {"source": "http_x_client", "trusted_addresses": ["10.0.0.0/8"]}`:   "",
		`"authz-keycloak": {"permissions": ["orders#view"]}`:                            "",
		`"authz-keycloak": {"permissions": ["orders"], "http_method_as_scope": true}`:   "",
		`"authz-keycloak": {"permissions": ["orders#a"], "http_method_as_scope": true}`: "plugins.authz-keycloak",
		`"authz-keycloak": {"permissions": ["orders#view, delete"]}`:                    "plugins.authz-keycloak",
		`"authz-keycloak": {"permissions": ["orders", "invoices"]}`:                     "plugins.authz-keycloak",
		`"authz-keycloak": {"lazy_load_paths": true}`:                                   "plugins.authz-keycloak",
	} {
		r, _, problems := resource.DecodeObject(musterv1.Kind_KIND_ROUTE, []byte(`{"id": "a", "uri": "/", "plugins": {`+plugins+`}}`))
		if len(problems) > 0 {
			t.Fatal(plugins, problems)
		}
		var got string
		for _, o := range append(unlistedProxies(r), severalPermissions(r)...) {
			got += o.path
		}
		if got != want {
			t.Errorf("%s: the check lists %q, want %q", plugins, got, want)
		}
	}
}

func TestChangedDefaults_ListBearerTokensThatAreCheckedFurther(t *testing.T) {
	const (
		client      = `"client_id": "a", "client_secret": "b"`
		anyAudience = `"claim_validator": {"audience": {"match_with_client_id": false}}`
	)
	for fields, want := range map[string][]string{
		client:                           nil,
		`"bearer_only": true`:            {"introspect responds", "match_with_client_id responds"},
		`"bearer_only": true, ` + client: {"introspect admits", "match_with_client_id admits"},
		`"bearer_only": true, "client_id": "a", ` + anyAudience:        {"introspect responds"},
		`"bearer_only": true, "use_jwks": true, ` + client:             {"match_with_client_id admits"},
		`"bearer_only": true, "introspect": true, ` + client:           {"match_with_client_id admits"},
		`"bearer_only": true, "introspect": false, ` + anyAudience:     nil,
		`"bearer_only": true, "jwks_uri": "https://a", ` + anyAudience: nil,
		`"bearer_only": true, "public_key": "a", ` + anyAudience:       nil,
	} {
		r, _, problems := resource.DecodeObject(musterv1.Kind_KIND_ROUTE, []byte(`{"id": "a", "uri": "/", "plugins": {"openid-connect": {`+fields+`}}}`))
		if len(problems) > 0 {
			t.Fatal(fields, problems)
		}
		var got []string
		for _, o := range omissionsOf(&state.Entry{Resource: r}) {
			got = append(got, o.path[strings.LastIndex(o.path, ".")+1:]+" "+strings.Fields(o.effect)[0])
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: the check lists %q, want %q", fields, got, want)
		}
	}
}

func TestCheckSince_LooksOnlyAtChangedObjects(t *testing.T) {
	st, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: state.GroupLevel}}})
	write := func(s *musterv1.Settings) *state.Group {
		put := &musterv1.Change{Action: &musterv1.Change_Put{Put: &musterv1.Resource{Kind: &musterv1.Resource_Settings{Settings: s}}}}
		var result state.Result
		st, result = st.Apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Changes: []*musterv1.Change{put}}}})
		if result.Err != nil {
			t.Fatal(result.Err)
		}
		g, _ := st.Group("g")
		return g
	}
	listed := write(&musterv1.Settings{ProxyProtocol: new(true), ProxyProtocolAddresses: []string{"10.0.0.0/8"}})
	unlisted := write(&musterv1.Settings{ProxyProtocol: new(true)})
	if changes := Check(listed, nil); len(changes) != 0 {
		t.Errorf("with the list: %v", changes)
	}
	if changes := CheckSince(listed.View(), unlisted, nil); len(changes) != 1 || changes[0].GetReason() != "proxy_protocol_addresses is left out" || !changes.Withhold(unlisted) {
		t.Errorf("without the list: %v", changes)
	}
	if changes := CheckSince(unlisted.View(), unlisted, nil); len(changes) != 0 {
		t.Errorf("an object was checked again: %v", changes)
	}
}
