package admin

import (
	"fmt"

	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

// closedByLevel refuses a lower level at which the compiler would close or leave out an object that it serves now.
// checkGroupLevel sees each object alone, but some features depend on several.
func closedByLevel(before, after state.View) (problems resource.Problems) {
	if after.Level() >= before.Level() {
		return nil
	}
	_, _, found := compile.Full(after)
	if len(found) == 0 {
		return nil
	}
	_, _, old := compile.Full(before)
	broken := map[resource.Key]bool{}
	for _, p := range old {
		broken[p.Object] = true
	}
	for _, p := range found {
		if !broken[p.Object] {
			p.Message, p.Hint = fmt.Sprintf("cannot be served at level %s: %s", after.Level(), p.Message), "change or remove it before you lower the level"
			problems = append(problems, p)
		}
	}
	return withoutSecrets(after, problems)
}
