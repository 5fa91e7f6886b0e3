package plugin

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/owner"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// storeClaims has jwt-auth leave the payload of a verified token for the code of its owner. The route need not have any,
// because the global rules may.
func (o *Output) storeClaims() {
	o.claimsOf = new(o.owner)
	prefix := wire.PayloadPrefix(owner.Of(o.set.object(o.owner)))
	o.note(wire.JWTSignature, map[string]*structpb.Value{wire.PayloadKey: structpb.NewStringValue(prefix)})
	o.PrivateHeaders = append(o.PrivateHeaders, wire.PayloadHeader)
}

// passTokenClaims warns of the code in a program that reads the payload and does not get it, unlike in APISIX.
func (o *Output) passTokenClaims(p *codeconfig.Program) {
	if o.claimsOf == nil {
		return
	}
	for _, c := range o.configs {
		runs := slices.ContainsFunc(p.Uses, func(u codeconfig.Use) bool { return u.Plugin == c.Name })
		if !runs || o.set.scopeOf(c).Owner == owner.Of(o.set.object(*o.claimsOf)) {
			continue
		}
		if slices.Contains(o.set.ContextFields(c), "ctx.jwt_auth_payload") {
			o.Warnings = append(o.Warnings, resource.Problem{
				Object: c.Origin, Path: "plugins." + c.Name, Code: resource.CodeUnsupported, Warning: true,
				Message: fmt.Sprintf("ctx.jwt_auth_payload is nil, because the jwt-auth of %s has another owner; in APISIX it has the token's payload", o.claimsOf),
				Hint:    "put jwt-auth and the code on objects of one owner",
			})
		}
	}
}
