package ownership

import (
	"cmp"
	"strconv"

	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// exceptionHint says how a refused change of an object can be made. It never names the protected object's owner, whose next sync
// would delete an object that its files lack.
func (c *checker) exceptionHint(object resource.Key) string {
	before, _ := c.Before.Get(object)
	after, _ := c.After.Get(object)
	if name := cmp.Or(after.Owner(), before.Owner()); name != "" {
		return "an editor of all groups can make this change with --owner " + name
	}
	flag := "--owner " + c.unusedOwner()
	switch {
	case after == nil:
		return "an editor of all groups can apply the object with " + flag + " --take-over, and then delete it as that owner"
	case before != nil:
		flag += " --take-over"
	}
	return "an editor of all groups can apply this object alone with " + flag + " for you; after that, leave it out of your files"
}

// unusedOwner returns a name for exceptions that has no objects in a group, and so no files that are synced to it.
func unusedOwner(view state.View) string {
	const base = "exceptions"
	used := map[string]bool{}
	for e := range view.Owned() {
		used[e.Owner()] = true
	}
	name := base
	for n := 2; used[name]; n++ {
		name = base + "-" + strconv.Itoa(n)
	}
	return name
}
