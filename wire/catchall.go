package wire

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
)

// The catch-all virtual host has all routes without a host or with a wildcard host. A large one is compiled as a head and parts.
// The head has the name [CatchAll], the domains, and the routes that precede all others. A part is a virtual host with nothing but routes.
// The undivided form is the head without its seal, followed by the bodies of the parts in the order of their names.
const (
	// CatchAll is the name of the virtual host that takes what no other takes.
	CatchAll = "muster/*"
	// CatchAllPartPrefix begins the names of the parts. They sort after those of other virtual hosts.
	CatchAllPartPrefix = "muster/~*"
	// CatchAllParts is the client feature of a data plane with [WholeRevisions] that accepts the head and the parts.
	// All others get the undivided form.
	CatchAllParts = "muster.catch-all-parts"
)

// IsCatchAllPart reports whether a virtual host's name is that of a part.
func IsCatchAllPart(name string) bool { return strings.HasPrefix(name, CatchAllPartPrefix) }

// InCatchAll reports whether a resource is the catch-all or one of its parts.
func InCatchAll(typeURL, name string) bool {
	return typeURL == VirtualHostType && (name == CatchAll || IsCatchAllPart(name))
}

// RelayedPartPrefixes returns the beginnings of the names that parts have in [RelayedType]: on the stable side,
// on the candidate side, and where the candidate lacks them.
func RelayedPartPrefixes() []string {
	part := RelayedName(ViewDelta, VirtualHostType, CatchAllPartPrefix)
	removed := RelayedName(ViewRemoved, VirtualHostType, CatchAllPartPrefix)
	return []string{part, RelayedName(ViewAll, StagedType, part), RelayedName(ViewAll, StagedType, removed)}
}

// PartDigest returns what a part adds to the digest in its head's seal.
func PartDigest(name string, body []byte) Digest {
	sum := sha256.Sum256(body)
	return DigestOf(name, string(sum[:]))
}

// sealPrefix begins the name of the seal, and sealLength is the length of the encoded digest that follows.
const (
	sealPrefix = "parts:"
	sealLength = 2 * sha256.Size
)

// SealHead appends the seal to a head: a route that responds with 503, and whose name has the sum of the parts' digests. So the head
// changes with each of its parts, and opens nothing in a program that does not know them.
func SealHead(head []byte, parts Digest) []byte {
	route := appendField(unavailableRoute(), routeName, hex.AppendEncode([]byte(sealPrefix), parts.Bytes()))
	return appendField(head, hostRoutes, route)
}

// CutSeal is the inverse of [SealHead]. sealed is false for an undivided virtual host.
func CutSeal(body []byte) (head []byte, parts Digest, sealed bool) {
	var last []byte
	for rest := body; len(rest) > 0; rest = rest[len(last):] {
		_, _, n := protowire.ConsumeField(rest)
		if n < 0 {
			return body, Digest{}, false
		}
		last = rest[:n]
	}
	sum, err := hex.AppendDecode(nil, last[max(0, len(last)-sealLength):])
	if err != nil || len(sum) != sha256.Size || !bytes.Equal(last, SealHead(nil, digestFrom(sum))) {
		return body, Digest{}, false
	}
	end := len(body) - len(last)
	return body[:end:end], digestFrom(sum), true
}
