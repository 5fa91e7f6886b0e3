package join

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/musterhq/muster/join/revoked"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// admission returns when the holder of a certificate was admitted, and whether the certificate says so
// itself. For those of other authorities it is the beginning of their validity.
func admission(cert *x509.Certificate) (at time.Time, stated bool) {
	if at, err := time.Parse(time.RFC3339Nano, cert.Subject.SerialNumber); err == nil {
		return at, true
	}
	return cert.NotBefore, false
}

// RevokedError says that a certificate is no longer accepted.
type RevokedError struct {
	// Holder has no group if that is gone.
	Holder Subject
	Reason string
}

func (e *RevokedError) Error() string {
	return fmt.Sprintf("the certificate of %s %s: it needs a new one, or a new join token", e.Holder.Name(), e.Reason)
}

// CheckRevoked returns a *RevokedError for a verified certificate that is revoked, or is for an earlier
// group of the same id. group finds a group by id or name; its id is empty if there is none.
func CheckRevoked(cert *x509.Certificate, list *revoked.List, group func(idOrName string) (id string, created time.Time)) error {
	admitted, stated := admission(cert)
	if list == nil && !stated {
		return nil
	}
	for _, uri := range cert.URIs {
		s := subjectAt(uri.Path)
		if s.Role == musterv1.JoinRole_JOIN_ROLE_RELAY && len(cert.URIs) > 1 {
			s.Group = "" // the admin of one group must not cut off the others
		}
		if s.Group != "" {
			id, created := group(s.Group)
			if stated && id != "" && (id != s.Group || admitted.Before(created)) {
				return &RevokedError{Subject{Role: s.Role, ID: s.ID}, fmt.Sprintf("is for a group %q that was deleted", s.Group)}
			}
			s.Group = cmp.Or(id, s.Group)
		}
		if r := list.Covering(s.Role, s.Group, s.ID, admitted); r != nil {
			return &RevokedError{s, "was revoked on " + r.GetAt().AsTime().Format(time.RFC3339)}
		}
	}
	return nil
}
