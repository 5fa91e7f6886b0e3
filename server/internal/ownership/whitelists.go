package ownership

import (
	"iter"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// This file has the rule for the names that an owner's consumer-restriction admits. Whoever creates an object with such a name gets in.

const consumerRestriction = "consumer-restriction"

// admittedBy returns objects by the consumers and consumer groups that they admit, whether or not those exist.
func admittedBy(entries iter.Seq[*state.Entry]) map[resource.Key]*state.Entry {
	admitted := map[resource.Key]*state.Entry{}
	for e := range filter(entries, func(e *state.Entry) bool { return enables(e, consumerRestriction) }) {
		fields := pluginsOf(e)[consumerRestriction].GetFields()
		kind, names := musterv1.Kind_KIND_CONSUMER, slices.Clone(fields["whitelist"].GetListValue().GetValues())
		switch fields["type"].GetStringValue() {
		case "consumer_group_id":
			kind = musterv1.Kind_KIND_CONSUMER_GROUP
		case "route_id", "service_id":
			continue
		}
		for _, user := range fields["allowed_by_methods"].GetListValue().GetValues() {
			names = append(names, user.GetStructValue().GetFields()["user"])
		}
		for _, name := range names {
			admitted[resource.Key{Kind: kind, ID: name.GetStringValue()}] = e
		}
	}
	return admitted
}

func (c *checker) checkAdmitted(change state.Change) {
	if kind := change.Key.Kind; change.Before != nil || (kind != musterv1.Kind_KIND_CONSUMER && kind != musterv1.Kind_KIND_CONSUMER_GROUP) {
		return
	}
	if restricted := c.admitted()[change.Key]; restricted != nil {
		c.refuse(change.Key, "", "would be admitted by the "+consumerRestriction+" of %s", restricted, "use another name")
	}
}

// admittedGaps warns of the existing consumers of others that the owner's changed restrictions admit.
func (g *gapFinder) admittedGaps() {
	var changed []*state.Entry
	for _, change := range g.Changes {
		if !g.isOthers(change.After) && (changesPlugin(change, consumerRestriction) || g.isOthers(change.Before)) {
			changed = append(changed, change.After)
		}
	}
	if admitted := admittedBy(slices.Values(changed)); len(admitted) > 0 {
		g.warnOfOthers(resource.Key{}, "others can change the credentials and members of these admitted objects", consumersOf(g.After), func(e *state.Entry) bool {
			return admitted[e.Key] != nil
		})
	}
}
