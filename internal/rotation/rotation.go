package rotation

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Backdate is how long before its issue a certificate becomes valid, because clocks differ.
const Backdate = 5 * time.Minute

// ValidFrom returns the start of the validity of a CA certificate that is created now. It is long ago: the
// certificate outlives a fast clock, and a server that cannot verify it is cut off.
func ValidFrom(now time.Time) time.Time { return now.AddDate(-20, 0, 0) }

// Fingerprint returns the SHA-256 of a DER certificate.
func Fingerprint(der []byte) []byte {
	sum := sha256.Sum256(der)
	return sum[:]
}

// Trusted returns the certificates of the trusted CAs, the signing one first.
func Trusted(ca *musterv1.ClusterAuthority) [][]byte {
	trusted := append([][]byte{ca.GetCertificate()}, ca.GetOld()...)
	if ca.GetPending() != nil {
		trusted = append(trusted, ca.GetPending().GetCertificate())
	}
	return trusted
}

// Presented returns the certificates that follow a leaf. Cross-certificates precede the CA's own,
// because OpenSSL follows only the first issuer that it finds.
func Presented(ca *musterv1.ClusterAuthority) [][]byte {
	return slices.Concat(ca.GetChain(), ca.GetBridge(), [][]byte{ca.GetCertificate()})
}

// InProgress reports whether there is a CA to retire.
func InProgress(ca *musterv1.ClusterAuthority) bool {
	return len(ca.GetOld()) > 0 || ca.GetPending() != nil
}

// ChangedAt returns the time of the last change, in whole seconds.
func ChangedAt(ca *musterv1.ClusterAuthority) time.Time {
	return time.Unix(0, int64(ca.GetVersion()))
}

// Pin returns the fingerprint that a new join token pins.
func Pin(ca *musterv1.ClusterAuthority) []byte {
	if bridge := ca.GetBridge(); ca.GetPending() != nil && len(bridge) > 0 {
		return Fingerprint(bridge[len(bridge)-1])
	}
	return Fingerprint(ca.GetCertificate())
}

// Satisfies reports whether a join token with this pin can verify the servers.
func Satisfies(ca *musterv1.ClusterAuthority, pin []byte) bool { return contains(Presented(ca), pin) }

// Knows reports whether a fingerprint belongs to a current or a retired CA of the cluster.
func Knows(ca *musterv1.ClusterAuthority, fingerprint []byte) bool {
	return contains(Trusted(ca), fingerprint) || Satisfies(ca, fingerprint) || retired(ca, fingerprint)
}

func contains(certs [][]byte, fingerprint []byte) bool {
	return slices.ContainsFunc(certs, func(der []byte) bool { return bytes.Equal(Fingerprint(der), fingerprint) })
}

func retired(ca *musterv1.ClusterAuthority, fingerprint []byte) bool {
	return slices.ContainsFunc(ca.GetRetired(), func(r []byte) bool { return bytes.Equal(r, fingerprint) })
}

// nextVersion returns a version above last. It is a whole second after now, because the validity of a
// certificate, which has no fractions, must show whether it was issued before the change.
func nextVersion(last uint64, now time.Time) uint64 {
	return max(last, uint64(now.Truncate(time.Second).UnixNano())) + uint64(time.Second)
}

// Rotate returns the record after a rotation to the CA next.
func Rotate(current, next *musterv1.ClusterAuthority, now time.Time) (*musterv1.ClusterAuthority, error) {
	if InProgress(current) {
		return nil, errors.New("a rotation is in progress: finish it with muster ca retire")
	}
	from, to, err := parsePair(current, next)
	if err != nil {
		return nil, err
	}
	switch {
	case Knows(current, Fingerprint(to.cert.Raw)) || bytes.Equal(from.cert.RawSubjectPublicKeyInfo, to.cert.RawSubjectPublicKeyInfo):
		return nil, errors.New("the cluster has already used this CA or its key")
	case from.domain() != to.domain():
		return nil, fmt.Errorf("the new CA is for trust domain %q, and the cluster has %q", to.domain(), from.domain())
	case len(to.cert.SubjectKeyId) == 0 || bytes.Equal(from.cert.SubjectKeyId, to.cert.SubjectKeyId):
		return nil, errors.New("the new CA needs a subject key identifier of its own")
	case now.After(to.cert.NotAfter) || now.Before(to.cert.NotBefore):
		return nil, errors.New("the new CA has expired or is not valid yet")
	}
	result := &musterv1.ClusterAuthority{Certificate: next.GetCertificate(), Key: next.GetKey()}
	if from.canCrossSign() {
		cross, err := from.crossSign(to)
		if err != nil {
			return nil, err
		}
		result.Old, result.Chain = Trusted(current), append([][]byte{cross}, Presented(current)...)
	} else {
		result = &musterv1.ClusterAuthority{Certificate: current.GetCertificate(), Key: current.GetKey(), Chain: current.GetBridge(), Pending: result}
		if result.Bridge, result.Pending.Bridge, err = bridge(from, to, now); err != nil {
			return nil, err
		}
	}
	result.Version, result.Retired = nextVersion(current.GetVersion(), now), current.GetRetired()
	return result, nil
}

// Promote returns the record after the pending CA has become the signing one.
func Promote(current *musterv1.ClusterAuthority, now time.Time) *musterv1.ClusterAuthority {
	result := proto.CloneOf(current.GetPending())
	result.Old = append([][]byte{current.GetCertificate()}, current.GetOld()...)
	result.Version, result.Retired = nextVersion(current.GetVersion(), now), current.GetRetired()
	return result
}

// Retire returns the record in which only the newest CA is trusted.
func Retire(current *musterv1.ClusterAuthority, now time.Time) *musterv1.ClusterAuthority {
	result := proto.CloneOf(current)
	if current.GetPending() != nil {
		result = Promote(current, now)
	}
	for _, der := range result.GetOld() {
		result.Retired = append(slices.Clip(result.Retired), Fingerprint(der))
	}
	result.Old, result.Chain, result.Version = nil, nil, nextVersion(current.GetVersion(), now)
	return result
}

// Restore returns the record after a backup is restored; either record may be nil. It is current
// itself if the cluster has or had the backup's CA, unless only the backup knows of a rotation.
// Otherwise the backup's CA signs, and the cluster's is trusted until it is retired. alone says that
// the cluster has a single server.
func Restore(current, backup *musterv1.ClusterAuthority, alone bool, now time.Time) (*musterv1.ClusterAuthority, error) {
	switch {
	case current == nil:
		return backup, nil
	case current.GetVersion() == 0 && backup.GetVersion() != 0 && bytes.Equal(current.GetCertificate(), backup.GetCertificate()):
		return backup, nil // new servers have only the files of the signing CA, not the others that sites need
	case backup == nil || Knows(current, Fingerprint(backup.GetCertificate())):
		return current, nil
	}
	from, to, err := parsePair(current, backup)
	if err != nil {
		return nil, err
	}
	if from.domain() != to.domain() {
		return nil, fmt.Errorf("the backup's CA is for trust domain %q, and this cluster has %q: restore into new servers with trust_domain %s", to.domain(), from.domain(), to.domain())
	}
	result := proto.CloneOf(backup)
	switch {
	case from.canCrossSign():
		cross, err := from.crossSign(to)
		if err != nil {
			return nil, err
		}
		result.Old = append(result.Old, append([][]byte{current.GetCertificate()}, current.GetOld()...)...)
		result.Chain = slices.Concat(result.Chain, [][]byte{cross}, Presented(current))
	case !alone:
		return nil, errors.New("the backup has another CA, and this cluster's CA cannot cross-sign it, so the servers would lose each other: " +
			"restore into a single server and join the others afterwards, or rotate this cluster's CA first")
	}
	var old [][]byte
	for _, der := range result.GetOld() {
		if fingerprint := Fingerprint(der); !retired(current, fingerprint) && !contains(old, fingerprint) {
			old = append(old, der)
		}
	}
	result.Old, result.Retired = old, slices.Concat(backup.GetRetired(), current.GetRetired())
	result.Version = nextVersion(max(current.GetVersion(), backup.GetVersion()), now)
	return result, nil
}
