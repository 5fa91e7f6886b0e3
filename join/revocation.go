package join

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"strings"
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

// groupExisted returns a time by which the group of a certificate had been created, if the cluster's own
// authority signed it. Others may sign before there is a group.
func groupExisted(cert *x509.Certificate) (by time.Time, own bool) {
	if at, stated := admission(cert); stated {
		return at, true
	}
	// Earlier versions stated no admission. NotBefore is dated back, and cut to seconds.
	return cert.NotBefore.Add(clockSkew + time.Second), len(cert.URIs) == 1 && cert.Issuer.CommonName == authorityName(cert.URIs[0].Host)
}

const groupCreatedPrefix = "group created "

// groupCreated returns the Subject.GroupCreated of a certificate.
func groupCreated(cert *x509.Certificate) time.Time {
	for _, unit := range cert.Subject.OrganizationalUnit {
		text, ok := strings.CutPrefix(unit, groupCreatedPrefix)
		if at, err := time.Parse(time.RFC3339Nano, text); ok && err == nil {
			return at
		}
	}
	return time.Time{}
}

// CheckEarlierGroup returns an error if a configuration is of a deleted group whose id the group of a
// certificate has taken. The configuration's group has an id, and was created at a time, which is zero if
// it is not known. cert may be nil.
func CheckEarlierGroup(cert *x509.Certificate, id string, created time.Time) error {
	if cert == nil || created.IsZero() {
		return nil
	}
	if s, err := subjectOf(cert); err == nil && s.Group == id && created.Before(groupCreated(cert)) {
		return fmt.Errorf("the configuration is of an earlier group %q than the certificate of %s; if that group was restored, it needs a new join token", id, s.Name())
	}
	return nil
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
	admitted, _ := admission(cert)
	existed, own := groupExisted(cert)
	if list == nil && !own {
		return nil
	}
	for _, uri := range cert.URIs {
		s := subjectAt(uri.Path)
		if s.Role == musterv1.JoinRole_JOIN_ROLE_RELAY && len(cert.URIs) > 1 {
			s.Group = "" // the admin of one group must not cut off the others
		}
		if s.Group != "" {
			id, created := group(s.Group)
			if own && id != "" && (id != s.Group || existed.Before(created)) {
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
