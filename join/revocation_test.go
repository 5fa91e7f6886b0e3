package join

import (
	"crypto/x509"
	"encoding/pem"
	"net/url"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/join/revoked"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestCheckRevoked(t *testing.T) {
	// Group g, named shop, was created at 10; the revocations are of 20.
	group := func(word string) (string, time.Time) {
		return map[string]string{"g": "g", "shop": "g"}[word], time.Unix(10, 0)
	}
	at := &timestamppb.Timestamp{Seconds: 20}
	list := new(revoked.List).With(
		&musterv1.Revocation{Group: "g", Role: musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, Id: "x", At: at},
		&musterv1.Revocation{Group: "g", Role: musterv1.JoinRole_JOIN_ROLE_RELAY, Id: "own", At: at},
		&musterv1.Revocation{Role: musterv1.JoinRole_JOIN_ROLE_RELAY, Id: "r", At: at},
	)
	for _, c := range []struct {
		what, paths      string
		admitted, signed int64 // admitted is 0 for another authority
		refused          bool
	}{
		{"renewed after the revocation", "/group/g/node/x", 15, 25, true},
		{"joined again", "/group/g/node/x", 21, 1, false},
		{"the same id in another group", "/group/h/node/x", 15, 15, false},
		{"of an earlier group", "/group/g/node/y", 5, 15, true},
		{"of a group whose id is another's name now", "/group/shop/node/y", 15, 15, true},
		{"from elsewhere, by the group's name", "/group/shop/node/x", 0, 15, true},
		{"from elsewhere, replaced", "/group/shop/node/x", 0, 25, false},
		{"from elsewhere, older than the group", "/group/g/node/y", 0, 5, false},
		{"a group's relay", "/relay/own/group/g", 15, 15, true},
		{"a relay of all groups with its id", "/relay/own", 15, 15, false},
		{"a shared relay, revoked by one group", "/relay/own/group/g /relay/own/group/h", 0, 15, false},
		{"a shared relay, revoked for all", "/relay/r/group/g/h", 0, 15, true},
	} {
		cert := &x509.Certificate{NotBefore: time.Unix(c.signed, 0)}
		if c.admitted > 0 {
			cert.Subject.SerialNumber = time.Unix(c.admitted, 0).Format(time.RFC3339)
		}
		for path := range strings.FieldsSeq(c.paths) {
			cert.URIs = append(cert.URIs, &url.URL{Path: path})
		}
		if err := CheckRevoked(cert, list, group); (err != nil) != c.refused {
			t.Errorf("%s: %v", c.what, err)
		}
	}
}

func TestCheckRevoked_OwnCertificateThatStatesNoAdmission(t *testing.T) {
	signed := time.Unix(1000, 5e8)
	a, err := NewAuthority("example.com", signed)
	if err != nil {
		t.Fatal(err)
	}
	text, err := a.Issue(Subject{Role: musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, ID: "x", Group: "g"}, a.key.Public(), signed, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(text)
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	for later, refused := range map[time.Duration]bool{-time.Millisecond: false, time.Second: true} {
		err := CheckRevoked(cert, nil, func(string) (string, time.Time) { return "g", signed.Add(later) })
		if (err != nil) != refused {
			t.Errorf("the group was created %v later: %v", later, err)
		}
	}
}
