package state

import (
	"iter"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/openid"
)

// A group keeps the discovery documents of its identity providers like secrets, with their URLs as the
// references. A group of a low level has none.

// documentPrefix begins the reference of a document, and that of no secret.
const documentPrefix = "http"

// Documents yields the URLs of the discovery documents that the group's resources use. [View.Secret]
// returns those that the group has.
func (v View) Documents() iter.Seq[string] { return v.references(documentPrefix) }

// withDocument completes what data planes get of an entry, if the group has its discovery document.
func (t viewTxn) withDocument(e *Entry) {
	at := openid.DocumentURL(e.Resource)
	if at == "" {
		return
	}
	if summary, known := t.secrets.Get([]byte(at)); known {
		e.served = proto.CloneOf(e.Served())
		openid.Complete(e.served, summary)
	}
}

// refusesDocument reports whether a reference is that of a document which the group cannot have.
func (t viewTxn) refusesDocument(ref string) bool {
	l := levelOf(t.level)
	return (strings.HasPrefix(ref, documentPrefix) && !l.keepsDocuments()) || (strings.HasPrefix(ref, openid.SecretURL) && !l.keepsSecretURLs())
}

// dropDocuments removes the documents of a group whose level is lowered.
func (t *transaction) dropDocuments() {
	for at := range t.base.Documents() {
		if _, known := t.base.Secret(at); known && t.edit.refusesDocument(at) {
			t.edit.secrets.Delete([]byte(at))
			for _, e := range t.edit.referrers(secretPrefix(at)) {
				t.renew(e)
			}
		}
	}
}
