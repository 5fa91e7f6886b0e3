package compile_test

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// The keys are so long that six fill few-keys, and so few that consumers often share one. A group thus moves into shards
// and back, loses old keys, and passes a key between consumers of different ages.
func TestNext_KeysEqualFull(t *testing.T) {
	checkWorlds(t, func(t *testing.T, rt *rapid.T, w *world) {
		keys := map[string]string{} // by consumer
		for range rapid.IntRange(1, 8).Draw(rt, "steps") {
			var put []*musterv1.Resource
			var remove []resource.Key
			for _, n := range rapid.SliceOfNDistinct(rapid.IntRange(0, 15), 1, 12, rapid.ID).Draw(rt, "consumers") {
				name := fmt.Sprint("user-", n)
				if keys[name] != "" && rapid.Bool().Draw(rt, "delete") {
					delete(keys, name)
					remove = append(remove, resource.Key{Kind: musterv1.Kind_KIND_CONSUMER, ID: name})
					continue
				}
				keys[name] = fmt.Sprintf("key-%02d-%s", rapid.IntRange(0, 15).Draw(rt, "key"), strings.Repeat("x", plugin.FewBytes/6))
				put = append(put, keyed(t, name, keys[name]))
			}
			view, changes := w.store.commit(put, remove...)
			w.step(rt, view, changes)
			few := string(w.client[compile.Key{TypeURL: wire.ExtensionConfigType, Name: plugin.FewKeys}].Body)
			for i, key := range oldestFirst(view, keys) {
				if held := strings.Contains(few, key); held != (i < 6) {
					rt.Fatalf("%.6s is number %d by age; few-keys holds it: %t", key, i+1, held)
				}
			}
		}
		w.equalsFull(rt, t)
	})
}

// oldestFirst returns the distinct keys of consumers. A key is as old as the first consumer by name that has it.
func oldestFirst(view state.View, keys map[string]string) []string {
	created := map[string]uint64{}
	for e := range view.All(musterv1.Kind_KIND_CONSUMER) {
		created[keys[e.Key.ID]] = cmp.Or(created[keys[e.Key.ID]], e.Created)
	}
	return slices.SortedFunc(maps.Keys(created), func(a, b string) int {
		return cmp.Or(cmp.Compare(created[a], created[b]), cmp.Compare(plugin.KeyShard(a), plugin.KeyShard(b)), cmp.Compare(a, b))
	})
}
