package state

import (
	"maps"
	"slices"

	"github.com/musterhq/muster/internal/openid"
	"github.com/musterhq/muster/resource"
)

// Resources may refer to secrets, which a group keeps beside them: the current ones only. They
// stand in no revision, and a new secret makes one in which the resources did not change.

// learn stores secrets and touches the resources that refer to those that changed.
func (t *transaction) learn(secrets map[string]string) {
	for _, e := range t.edit.learn(secrets) {
		t.renew(e)
	}
}

// renew touches a resource whose secrets have changed.
func (t *transaction) renew(e *Entry) {
	renewed := *e
	renewed.Revision, renewed.Author = t.stamp.revision, t.stamp.author
	t.edit.set(t.edit.withSecrets(&renewed))
	t.touched[e.Key] = false
}

// learn stores secrets, and returns the resources that refer to those that changed.
func (t viewTxn) learn(secrets map[string]string) map[resource.Key]*Entry {
	outdated := map[resource.Key]*Entry{}
	for ref, secret := range secrets {
		if t.refusesDocument(ref) {
			continue
		}
		if old, known := t.secrets.Insert([]byte(ref), secret); !known || old != secret {
			for _, e := range t.referrers(secretPrefix(ref)) {
				outdated[e.Key] = e
			}
		}
	}
	return outdated
}

// forget drops secrets to which no resource refers any more, and those that were not needed.
func (t *transaction) forget(learned map[string]string) {
	refs := slices.Collect(maps.Keys(learned))
	for _, key := range t.order {
		if before, existed := t.base.Get(key); existed && before.served != nil {
			refs = append(append(refs, resource.SecretRefs(before.Resource)...), openid.DocumentURL(before.Resource))
		}
	}
	for _, ref := range refs {
		if len(t.edit.referrers(secretPrefix(ref))) == 0 {
			t.edit.secrets.Delete([]byte(ref))
		}
	}
}

// withSecrets sets what data planes get of an entry that is not in a view yet.
func (t viewTxn) withSecrets(e *Entry) *Entry {
	e.served = nil
	if len(resource.SecretRefs(e.Resource)) > 0 {
		e.served = resource.WithSecrets(t.withoutDeleted(e.Resource), func(ref string) (string, bool) {
			stored, known := t.secrets.Get([]byte(ref))
			return stored, known && stored != tombstone
		})
	}
	t.withDocument(e)
	return e
}
