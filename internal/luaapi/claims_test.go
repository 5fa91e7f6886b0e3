package luaapi

import (
	"encoding/base64"
	"strings"
	"testing"

	"github.com/musterhq/muster/wire"
)

func payloadLine(owner, payload string) string {
	return wire.PayloadHeader + ": " + wire.PayloadPrefix(owner) + base64.RawURLEncoding.EncodeToString([]byte(payload))
}

func TestTokenClaims_AreThoseOfTheCodesOwner(t *testing.T) {
	const payload, claims = `{"sub":"7","roles":["a"],"none":null}`, `{none=null,roles={1="a"},sub="7"} true`
	for _, c := range []struct {
		owner, header string
		want          string
	}{
		{"", payloadLine("", payload), claims},
		{"shop", payloadLine("shop", payload), claims},
		{"shop", payloadLine("shop2", payload), "nil true"},
		{"shop", payloadLine("", payload), "nil true"},
		{"", payloadLine("shop", payload), "nil true"},
		{"", "Accept: */*", "nil true"},
	} {
		p := inline(t, Access, functionSource(`show(ctx.jwt_auth_payload, ctx.jwt_auth_payload == ngx.ctx.api_ctx.jwt_auth_payload)`))
		response := newResponse()
		_, err := testAPI().Begin(newHost("GET /", c.header), Scope{Owner: c.owner}, response).Run(p, Access)
		got := string(response.Body)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestTokenClaims_AreAssignedOnceAfterAuthentication(t *testing.T) {
	h, response := newHost("GET /"), newResponse()
	r := testAPI().Begin(h, Scope{}, response)
	for _, statements := range []string{
		`ctx.jwt_auth_payload = {sub = "early"}`,
		`assert(rawget(ctx, "jwt_auth_payload").sub == "7"); ctx.jwt_auth_payload = nil`,
		`assert(ctx.jwt_auth_payload == nil)`,
	} {
		p := inline(t, Access, functionSource(statements))
		if _, err := r.Run(p, Access); err != nil {
			t.Errorf("%s: %v", statements, err)
		}
		h.Exchange.Header = newHost("GET /", payloadLine("", `{"sub":"7"}`)).Header()
	}
}
