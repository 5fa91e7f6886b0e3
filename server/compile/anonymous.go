package compile

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// An anonymous_consumer is no reference: as in APISIX it may be missing, and then admits nobody. So each
// object with one records in a part whether the consumer was served, and is compiled again when that changes.

func anonymousUsers(username string) string { return "anonymous/" + username }

// withAnonymous replaces the parts that are for an anonymous consumer who is not served.
func (t *txn) withAnonymous(parts []plugin.Part) []plugin.Part {
	out := make([]plugin.Part, 0, len(parts))
	for _, p := range parts {
		if p.Anonymous != "" {
			served := t.servesConsumer(p.Anonymous)
			out = append(out, plugin.Part{Name: anonymousUsers(p.Anonymous), Config: strconv.AppendBool(nil, served)})
			if !served {
				if p.Config = p.Otherwise; p.Config == nil {
					continue
				}
			}
		}
		out = append(out, p)
	}
	return out
}

// servesConsumer reports whether a consumer exists and can be compiled.
func (t *txn) servesConsumer(username string) bool {
	served, known := t.consumers[username]
	if !known {
		key := resource.Key{Kind: musterv1.Kind_KIND_CONSUMER, ID: username}
		_, found := t.view.Get(key)
		_, causes := t.consumerParts(key)
		served = found && len(causes) == 0
		t.consumers[username] = served
	}
	return served
}

// anonymousChanged compiles the objects whose anonymous consumer has come or gone.
func (t *txn) anonymousChanged() {
	for _, username := range slices.Sorted(maps.Keys(t.consumers)) {
		for _, p := range partsAt(t.parts.Root(), "\x00"+anonymousUsers(username)+"\x00") {
			if string(p.config) != strconv.FormatBool(t.consumers[username]) {
				t.object(p.origin)
			}
		}
	}
}

// isAnonymous reports whether an object names a consumer as its anonymous_consumer.
func (t *txn) isAnonymous(username string) bool {
	return holds(t.parts.Root(), "\x00"+anonymousUsers(username)+"\x00")
}

// recountAnonymous compiles the consumers that may have become anonymous ones, or ceased to be. Their limits depend on that.
func (t *txn) recountAnonymous() {
	for _, name := range slices.Sorted(maps.Keys(t.stale)) {
		if username, is := strings.CutPrefix(name, anonymousUsers("")); is {
			t.consumer(resource.Key{Kind: musterv1.Kind_KIND_CONSUMER, ID: username})
		}
	}
}
