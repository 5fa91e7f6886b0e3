package compile

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/anypb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// A GuardsMark has two digests: one of the guards of global rules, as the route configuration has them, and one of what ssls demand
// of clients. Its last character says whether consumers' own restrictions are switched on. Relays and agents see no objects, so the
// route configuration carries it, as a header to remove.
type GuardsMark string

const (
	guardsMarkPrefix = wire.PrivateHeaderPrefix + "g-"
	digestLen        = 12
	// GuardsMarkLen is the length of every [GuardsMark] but the empty one.
	GuardsMarkLen = 2*digestLen + 1

	routeConfigRemovedHeaders protowire.Number = 8
)

// SameRules reports whether two marks have the same guards in global rules.
func (m GuardsMark) SameRules(o GuardsMark) bool { return m[:digestLen] == o[:digestLen] }

// SameClientCertificates reports whether two marks demand the same of clients' certificates.
func (m GuardsMark) SameClientCertificates(o GuardsMark) bool {
	return m[digestLen:2*digestLen] == o[digestLen:2*digestLen]
}

// SameOwnRestrictions reports whether both marks or neither have consumers' own restrictions switched on.
func (m GuardsMark) SameOwnRestrictions(o GuardsMark) bool { return m[2*digestLen:] == o[2*digestLen:] }

// GuardsMarkOf returns the mark of an encoded route configuration, or "" if it has none.
func GuardsMarkOf(routeConfig []byte) GuardsMark {
	for _, header := range valuesOf(routeConfig, routeConfigRemovedHeaders) {
		if mark, is := bytes.CutPrefix(header, []byte(guardsMarkPrefix)); is && len(mark) == GuardsMarkLen {
			return GuardsMark(mark)
		}
	}
	return ""
}

// guardsMarkHeader returns the header with the mark of the group, whose global rules compile to the given outputs. perFilter is the
// route configuration's.
func (t *txn) guardsMarkHeader(rules []*plugin.Output, perFilter map[string]*anypb.Any) string {
	guards, certificates := sha256.New(), sha256.New()
	for _, output := range rules {
		output.WriteGuardFilters(guards)
	}
	for e := range t.view.All(musterv1.Kind_KIND_SSL) {
		if s := e.Served().GetSsl(); s.GetClient() != nil && serves(s) {
			_, _ = fmt.Fprintf(certificates, "%q %x\n", snisOf(s), marshal(s.GetClient())) // a hash does not fail
		}
	}
	own := "0"
	if perFilter[plugin.OwnRestrictionsFilter] != nil {
		own = "1"
	}
	return guardsMarkPrefix + hex.EncodeToString(guards.Sum(nil))[:digestLen] + hex.EncodeToString(certificates.Sum(nil))[:digestLen] + own
}
