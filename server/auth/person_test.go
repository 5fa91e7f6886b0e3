package auth

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoregistry"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// A role in one group must not combine with the sight of another.
func TestAuthenticator_PersonMayWhatOneOfTheirGrantsAllows(t *testing.T) {
	store := newStored(t)
	var grants []*musterv1.Grant
	for _, role := range RoleNames() {
		grants = append(grants, grantOf(t, role), grantOf(t, role, "shop"), grantOf(t, role, "pay"))
	}
	grants = append(grants, &musterv1.Grant{Role: musterv1.Role_ROLE_VIEWER, Groups: []string{"pay"}, Rules: []*musterv1.Rule{{Verb: Write, Kind: KindAny}}})
	for _, g := range grants {
		store.key(Describe(g), g)
	}
	var person Identity
	a := New(Config{Keys: NewKeys(), Store: store, People: func(context.Context, string) (Identity, error) { return person, nil }})
	for line := range strings.Lines(strings.TrimSpace(methodTable)) {
		method := "/muster.v1." + strings.Fields(line)[0]
		typ, err := protoregistry.GlobalTypes.FindMessageByName(methodOf(t, method).Input().FullName())
		if err != nil {
			t.Fatal(err)
		}
		request := typ.New()
		if nameGroup(request) && !strings.HasSuffix(method, "/CreateGroup") {
			setGroup(request.Interface(), "shop")
		}
		may := func(secret string) bool {
			group, err := ask(t, a, secret, method, request.Interface())
			return err == nil && group != noGroup
		}
		if person = Person("ann"); may("an.id.token") {
			t.Errorf("somebody without a role may call %s", method)
		}
		for _, one := range grants {
			for _, other := range grants {
				person = Person("ann", one, other)
				if got, want := may("an.id.token"), may(Describe(one)) || may(Describe(other)); got != want {
					t.Errorf("%s may call %s for shop: %v", Describe(one, other), method, got)
				}
			}
		}
	}
}
