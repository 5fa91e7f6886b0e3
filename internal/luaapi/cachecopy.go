package luaapi

import (
	"strings"

	"github.com/musterhq/muster/internal/lua"
)

// What a table and its slots take at most, with their spare capacity and without the bytes of strings.
const (
	copiedTableBytes = 256
	copiedItemBytes  = 48
	copiedFieldBytes = 112
)

// frozenData returns a copy of plain data that shares no memory with the request, and its size. It gives up on other
// values and on cycles, and as soon as the size exceeds maxSharedValue.
func (r *Request) frozenData(v lua.Value) (copied lua.Value, bytes int, ok bool) {
	c := dataCopier{r: r, copies: map[*lua.Table]*lua.Table{}}
	copied, ok = c.value(v, 0)
	if t, is := copied.(*lua.Table); is && ok {
		lua.Freeze(t)
	}
	return copied, c.bytes, ok
}

type dataCopier struct {
	r     *Request
	bytes int
	// copies has nil for a table whose copy has begun.
	copies map[*lua.Table]*lua.Table
}

func (c *dataCopier) fits(bytes int) bool {
	c.bytes += bytes
	return c.bytes <= maxSharedValue
}

func (c *dataCopier) value(v lua.Value, depth int) (lua.Value, bool) {
	c.r.s.Step(2)
	switch v := v.(type) {
	case nil, bool, float64:
		return v, true
	case string:
		if !c.fits(len(v)) {
			return nil, false
		}
		c.r.write(len(v))
		return strings.Clone(v), true
	case *lua.Table:
		return c.table(v, depth+1)
	}
	return v, v == c.r.api.null || v == c.r.api.emptyArray
}

func (c *dataCopier) table(original *lua.Table, depth int) (lua.Value, bool) {
	if t, seen := c.copies[original]; seen {
		return t, t != nil
	}
	s, meta := c.r.s, original.Meta()
	if (meta != nil && meta != c.r.api.arrayMeta && meta != c.r.api.emptyArrayMeta) || depth > maxNesting || !c.fits(copiedTableBytes) {
		return nil, false
	}
	s.Step(8)
	s.Alloc(64)
	c.copies[original] = nil
	t := s.NewTable()
	t.SetMeta(meta)
	for key, item := range s.All(original) {
		slot := copiedFieldBytes
		if key == float64(t.Len()+1) {
			slot = copiedItemBytes
		}
		if _, isTable := key.(*lua.Table); isTable || !c.fits(slot) {
			return nil, false
		}
		key, keyIsData := c.value(key, depth)
		item, itemIsData := c.value(item, depth)
		if !keyIsData || !itemIsData {
			return nil, false
		}
		s.Set(t, key, item)
	}
	c.copies[original] = t
	return t, true
}
