package luaapi

import "github.com/musterhq/muster/internal/lua"

// tokenClaims is ctx.jwt_auth_payload.
func (r *Request) tokenClaims() lua.Value {
	r.unsupported("ctx.jwt_auth_payload")
	return nil
}
