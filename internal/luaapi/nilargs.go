package luaapi

import "github.com/musterhq/muster/internal/lua"

// refuseNil raises an error for an argument that is given and nil, as nginx does where it counts the arguments.
func (r *Request) refuseNil(args values, i int) {
	if i < len(args) && args[i] == nil {
		r.s.ArgError(i, "value expected, got nil")
	}
}

// notNil adds refuseNil to a function.
func notNil(i int, f native) native {
	return func(r *Request, args values) values {
		r.refuseNil(args, i)
		return f(r, args)
	}
}

// nameText returns the name of a header where nginx passes it through tostring.
func (r *Request) nameText(v lua.Value) string {
	if v == nil {
		return "nil"
	}
	return r.text(values{v}, 0)
}
