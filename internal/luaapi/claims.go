package luaapi

import (
	"encoding/base64"
	"strings"

	"github.com/musterhq/muster/internal/lua"
	"github.com/musterhq/muster/wire"
)

const claimsField = "jwt_auth_payload"

// storeClaims sets ctx.jwt_auth_payload before the first code that follows jwt-auth. As in APISIX, it replaces the value of earlier
// code, and later code may replace or remove it.
func (r *Request) storeClaims() {
	if r.claimsStored {
		return
	}
	if claims := r.verifiedClaims(); claims != nil {
		r.claimsStored = true
		r.s.Set(r.context(), claimsField, claims)
	}
}

// verifiedClaims returns the payload of the token that jwt-auth of the code's owner has verified so far, or nil.
func (r *Request) verifiedClaims() lua.Value {
	lines := r.host.Header()[canonical(wire.PayloadHeader)]
	if len(lines) != 1 {
		return nil
	}
	encoded, own := strings.CutPrefix(lines[0], wire.PayloadPrefix(r.scope.Owner))
	if !own {
		return nil
	}
	r.write(len(encoded))
	payload, err := base64.RawURLEncoding.DecodeString(encoded)
	r.check(err)
	return r.decodeJSON(string(payload), r.api.null)
}
