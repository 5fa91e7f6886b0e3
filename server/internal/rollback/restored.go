package rollback

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/certificate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// Restored returns a warning for each consumer, credential and certificate that changes bring back. It may have been
// deleted or replaced because it leaked. A certificate that only moves between the changed objects is not brought back, nor
// is one that [KeepCertificates] has reported in kept.
func Restored(changes []state.Change, kept resource.Problems) (warnings resource.Problems) {
	inUse, current := map[string]bool{}, map[slotKey]bool{}
	for _, p := range kept {
		current[slotKey{p.Object, p.Path}] = true
	}
	for _, c := range changes {
		if c.Before == nil || (disabled(c.Before) && (c.After == nil || !disabled(c.After))) {
			continue
		}
		for _, slot := range certificate.Slots(c.Before.Resource) {
			for _, cert := range slot.Certs() {
				inUse[cert] = true
			}
		}
	}
	for _, c := range changes {
		if c.After == nil {
			continue
		}
		var before *musterv1.Resource
		if c.Before != nil {
			before = c.Before.Resource
		}
		after := c.After.Resource
		warn := func(path, message string) {
			warnings = append(warnings, resource.Problem{Object: c.Key, Path: path, Warning: true, Message: message, Hint: "if it was revoked, delete or replace it again"})
		}
		if before == nil && (after.GetConsumer() != nil || after.GetCredential() != nil) {
			warn("", "was deleted, and comes back with its access")
			continue
		}
		for _, name := range changedCredentials(before, after) {
			warn("plugins."+name, "an earlier credential comes back, and works again")
		}
		for _, slot := range certificate.Slots(after) {
			if !current[slotKey{c.Key, slot.Path}] && slices.ContainsFunc(slot.Certs(), func(cert string) bool { return !inUse[cert] }) {
				warn(slot.Path, "an earlier certificate and its key come back")
			}
		}
		if ca := after.GetSsl().GetClient().GetCa(); ca != "" && ca != before.GetSsl().GetClient().GetCa() && !current[slotKey{c.Key, clientCAPath}] {
			warn(clientCAPath, "an earlier CA comes back, and its clients are accepted")
		}
	}
	return warnings
}

func disabled(e *state.Entry) bool {
	ssl := e.Resource.GetSsl()
	return ssl != nil && ssl.Status != nil && ssl.GetStatus() == 0
}

// changedCredentials returns the plugins for which a consumer or credential has another credential than before, sorted.
func changedCredentials(before, after *musterv1.Resource) (names []string) {
	plugins := func(r *musterv1.Resource) map[string]*structpb.Struct {
		if r.GetConsumer() != nil {
			return r.GetConsumer().GetPlugins()
		}
		return r.GetCredential().GetPlugins()
	}
	for name, config := range plugins(after) {
		if catalog.PluginNamed(name).Is(catalog.Credential) && !proto.Equal(config, plugins(before)[name]) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
