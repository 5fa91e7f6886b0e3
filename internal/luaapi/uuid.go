package luaapi

import (
	"strings"

	"github.com/google/uuid"

	"github.com/musterhq/muster/internal/lua"
)

const uuidLength = 36

// seedUUID has no effect on the UUIDs, and returns the seed as lua-resty-jit-uuid does.
func seedUUID(r *Request, args values) values {
	if !lua.Truthy(lua.Arg(args, 0)) {
		return ngxTime(r, nil)
	}
	r.s.CheckNumber(args, 0)
	return args[:1]
}

// randomUUID draws on crypto/rand, except while loading, whose result must depend only on the sources.
func randomUUID(r *Request, _ values) values {
	r.s.Step(32)
	r.s.Alloc(128)
	if r.host != nil {
		return values{uuid.NewString()}
	}
	var fixed [16]byte
	for i := range fixed {
		fixed[i] = byte(r.s.Random() * 256)
	}
	id, err := uuid.NewRandomFromReader(strings.NewReader(string(fixed[:])))
	r.check(err)
	return values{id.String()}
}

// parseUUID accepts only the form with dashes, and the variant of RFC 4122.
func (r *Request) parseUUID(v lua.Value) (uuid.UUID, bool) {
	r.s.Step(8)
	text, _ := v.(string)
	if len(text) != uuidLength {
		return uuid.Nil, false
	}
	id, err := uuid.Parse(text)
	return id, err == nil && id.Variant() == uuid.RFC4122
}

func isUUID(r *Request, args values) values {
	_, valid := r.parseUUID(lua.Arg(args, 0))
	return values{valid}
}

// namedUUID takes a namespace and a name.
func namedUUID(derive func(uuid.UUID, []byte) uuid.UUID) native {
	return func(r *Request, args values) values {
		namespace, valid := r.parseUUID(lua.Arg(args, 0))
		if !valid {
			return values{nil, "namespace must be a valid UUID"}
		}
		name, is := lua.Arg(args, 1).(string)
		if !is {
			return values{nil, "name must be a string"}
		}
		r.s.Step(32 + len(name)/4)
		r.s.Alloc(256 + len(name))
		return values{derive(namespace, []byte(name)).String()}
	}
}
