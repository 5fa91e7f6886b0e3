package auth

import (
	"context"
	"crypto/sha256"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	stagesRoute = `changes {put {route {id: "r" service_id: "s" desc: "new"}}}`
	personToken = "id.token.ann"
)

// authors is a store whose group shop has a service with a route at revision 1.
type authors struct{ *stored }

func (s authors) commit(author, fields string) {
	s.t.Helper()
	time.Sleep(time.Second)
	cmd := &musterv1.Command{}
	if err := prototext.Unmarshal(fmt.Appendf(nil, `author: %q commit {group: "shop" %s}`, author, fields), cmd); err != nil {
		s.t.Fatal(err)
	}
	s.do(cmd)
	time.Sleep(time.Second)
}

func (s authors) start(author, changes string) {
	s.t.Helper()
	s.commit(author, changes+` rollout {action: ROLLOUT_ACTION_START plan {steps {percent: 5}}}`)
}

func (s authors) abort() {
	s.t.Helper()
	s.commit("admin", `rollout {action: ROLLOUT_ACTION_ABORT id: 2}`)
}

func (s authors) changeKeys(c *musterv1.ChangeApiKeysCommand) {
	s.t.Helper()
	s.do(&musterv1.Command{Command: &musterv1.Command_ChangeApiKeys{ChangeApiKeys: c}})
}

func (s authors) revoke(name string) {
	s.changeKeys(&musterv1.ChangeApiKeysCommand{Change: &musterv1.ChangeApiKeysCommand_Revoke{Revoke: &musterv1.RevokeApiKeysCommand{Name: name}}})
}

// rotate gives the key ci a successor whose secret is "successor".
func (s authors) rotate(overlap time.Duration) {
	hash := sha256.Sum256([]byte("successor"))
	s.changeKeys(&musterv1.ChangeApiKeysCommand{Change: &musterv1.ChangeApiKeysCommand_Rotate{Rotate: &musterv1.RotateApiKeyCommand{
		Name: "ci", Sha256: hash[:], OldExpiresAt: timestamppb.New(time.Now().Add(overlap)),
	}}})
}

func TestAbort_IsOpenToTheAuthorAndBoundToTheRollout(t *testing.T) {
	viewer := func(group string, rules ...string) *musterv1.Grant {
		g := grantOf(t, "viewer", group)
		for _, text := range rules {
			rule, err := ParseRule(text)
			if err != nil {
				t.Fatal(err)
			}
			g.Rules = append(g.Rules, rule)
		}
		return g
	}
	routes := viewer("shop", "write:route")
	byCI := func(then func(authors)) func(authors) {
		return func(s authors) { s.start("ci", stagesRoute); then(s) }
	}
	own, byAnn := byCI(func(authors) {}), func(s authors) { s.start("oidc:ann", stagesRoute) }
	const refused = 0
	for _, c := range []struct {
		name, secret string
		before       func(authors)
		person       []*musterv1.Grant
		action       musterv1.RolloutAction // default: abort
		id, want     uint64                 // in the request, and in what the method gets
	}{
		{name: "the author", secret: "ci", before: own, want: 2},
		{name: "the author, by id", secret: "ci", before: own, id: 2, want: 2},
		{name: "the id of a future rollout", secret: "ci", before: own, id: 3, want: refused},
		{name: "an approval", secret: "ci", before: own, action: musterv1.RolloutAction_ROLLOUT_ACTION_APPROVE, want: refused},
		{name: "a pause", secret: "ci", before: own, action: musterv1.RolloutAction_ROLLOUT_ACTION_PAUSE, want: refused},
		{name: "a resumption", secret: "ci", before: own, action: musterv1.RolloutAction_ROLLOUT_ACTION_RESUME, want: refused},
		{name: "another key with the same rules", secret: "oidc:ann", before: own, want: refused},
		{name: "the next rollout", secret: "ci", before: byCI(func(s authors) { s.abort(); byAnn(s) }), want: refused},
		{name: "a late call keeps its id", secret: "ci", before: byCI(func(s authors) { s.abort(); byAnn(s) }), id: 2, want: 2},
		{name: "no rollout, and none may begin meanwhile", secret: "ci", before: byCI(authors.abort), want: 3},
		{name: "a new key with the name", secret: "ci", before: byCI(func(s authors) { s.revoke("ci"); s.key("ci", routes) }), want: refused},
		{name: "a successor during the overlap", secret: "successor", before: byCI(func(s authors) { s.rotate(time.Hour) }), want: 2},
		{name: "a successor without overlap", secret: "successor", before: byCI(func(s authors) { s.rotate(0) }), want: refused},
		{name: "a key in a file", secret: "file", before: func(s authors) { s.start("file", stagesRoute) }, want: 2},
		{name: "a key with a person's name", secret: "oidc:ann", before: byAnn, want: refused},
		{name: "a person with a key's name", secret: personToken, person: []*musterv1.Grant{routes}, before: func(s authors) { s.start(KeyAuthor("oidc:ann"), stagesRoute) }, want: refused},
		{name: "a person", secret: personToken, person: []*musterv1.Grant{routes}, before: byAnn, want: 2},
		{name: "an editor of another group too", secret: personToken, person: []*musterv1.Grant{routes, grantOf(t, "editor", "pay")}, before: byAnn, want: 2},
		{name: "now read-only", secret: personToken, person: []*musterv1.Grant{viewer("shop"), grantOf(t, "editor", "pay")}, before: byAnn, want: refused},
		{name: "now in another group", secret: personToken, person: []*musterv1.Grant{viewer("pay", "write:route")}, before: byAnn, want: refused},
		{name: "now for another kind", secret: personToken, person: []*musterv1.Grant{viewer("shop", "write:ssl")}, before: byAnn, want: refused},
		{
			name: "a service deleted with its route", secret: personToken, person: []*musterv1.Grant{viewer("shop", "delete:service")},
			before: func(s authors) { s.start("oidc:ann", `changes {delete {kind: KIND_SERVICE id: "s"}}`) }, want: 2,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := authors{newStored(t)}
				s.key("ci", routes)
				s.key("oidc:ann", routes)
				s.commit("admin", `changes {put {service {id: "s"}}} changes {put {route {id: "r" service_id: "s"}}}`)
				c.before(s)
				file := NewKey("file", RoleViewer, "file")
				file.Grant = routes
				a := New(Config{Keys: NewKeys(file), Store: s, People: func(context.Context, string) (Identity, error) { return Person("oidc:ann", c.person...), nil }})

				req := &musterv1.ChangeRolloutRequest{Group: "The shop", Id: c.id, Action: musterv1.RolloutAction_ROLLOUT_ACTION_ABORT}
				if c.action != 0 {
					req.Action = c.action
				}
				ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs("x-api-key", c.secret))
				info := &grpc.UnaryServerInfo{FullMethod: musterv1.RolloutService_ChangeRollout_FullMethodName}
				_, err := a.Unary(ctx, req, info, func(context.Context, any) (any, error) { return nil, nil })
				if (c.want == refused && status.Code(err) != codes.PermissionDenied) || (c.want != refused && (err != nil || req.GetId() != c.want || req.GetGroup() != "shop")) {
					t.Errorf("got %v with the request %v, want the id %d", err, req, c.want)
				}
			})
		})
	}
}

func TestKeyAuthor_IsDistinctForEachNameAndNoPerson(t *testing.T) {
	for name, want := range map[string]string{"ci": "ci", "key:ci": "key:ci", "oidc:ann": "key:oidc:ann", "key:oidc:ann": "key:key:oidc:ann"} {
		if id, _ := NewKeys(NewKey(name, RoleViewer, "secret")).Authenticate("secret"); id.Name != want {
			t.Errorf("the key %s is %s, want %s", name, id.Name, want)
		}
	}
}
