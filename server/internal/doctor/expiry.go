package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/manual"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// expirations returns everything that expires, the earliest first. A CA that several servers trust is listed once.
func (f *Facts) expirations() []*musterv1.Expiration {
	all := slices.Clone(f.Expirations)
	for _, s := range f.Servers {
		all = append(all, s.Report.GetExpirations()...)
	}
	order := func(a, b *musterv1.Expiration) int {
		return cmp.Or(a.GetExpiresAt().AsTime().Compare(b.GetExpiresAt().AsTime()),
			cmp.Compare(a.GetKind(), b.GetKind()), cmp.Compare(a.GetGroup(), b.GetGroup()), cmp.Compare(a.GetName(), b.GetName()))
	}
	slices.SortFunc(all, order)
	return slices.CompactFunc(all, func(a, b *musterv1.Expiration) bool { return order(a, b) == 0 })
}

// describe returns what expires, and how to replace it.
func describe(e *musterv1.Expiration) (what, action string) {
	switch name := cmp.Or(e.GetDisplayName(), e.GetName()); e.GetKind() {
	case "certificate":
		return "the certificate of " + name, "If it should renew itself, the server's log says why it cannot. Otherwise replace its files."
	case "ca":
		return "CA " + name, "Rotate the CA, and retire the old one; see " + manual.URL("docs/operate/ca.md")
	case "fleet_certificate":
		return "the certificate of " + name, "Its log says why it cannot renew. If it is gone for good, run muster dp forget -g " + cmp.Or(e.GetGroup(), "GROUP") + " ID."
	case "stored_certificate":
		return "a certificate in " + name, "Apply the object with a new certificate."
	case "api_key":
		return "API key " + name, "Run muster api-key rotate, or replace it in its key file."
	}
	return "the last join token for the role " + e.GetName(), "If images or autoscaling use it, run muster join-token create."
}

func (f *Facts) checkExpiry(out *findings, all []*musterv1.Expiration) string {
	for _, e := range all {
		what, action := describe(e)
		if f.ssl(e.GetGroup(), e.GetObject()).GetAcme() != "" {
			action = "It should have been renewed; muster acme status -g " + e.GetGroup() + " has the reason."
		}
		end, due := e.GetExpiresAt().AsTime(), e.GetWarningAt().AsTime()
		// As in the alert rules, keys and tokens that last four days or less are meant to expire.
		temporary := (e.GetKind() == "api_key" || e.GetKind() == "join_token") && end.Sub(due) <= 24*time.Hour
		switch {
		case temporary || f.Now.Before(due):
		case f.Now.Before(end):
			out.addRemedy(warning, e.GetGroup(), remedy{action: action}, "%s expires in %s", what, span(end.Sub(f.Now))).Objects = objects(e.GetObject())
		default:
			out.addRemedy(failure, e.GetGroup(), remedy{action: action}, "%s expired %s ago", what, span(f.Now.Sub(end))).Objects = objects(e.GetObject())
		}
	}
	scope := "nothing"
	if f.Tenant { // who may not see API keys and join tokens
		scope = "no certificate of these groups"
	}
	if len(all) == 0 {
		return scope + " expires"
	}
	what, _ := describe(all[0])
	return fmt.Sprintf("%s is overdue; next is %s, in %s", scope, what, span(all[0].GetExpiresAt().AsTime().Sub(f.Now)))
}
