package impact_test

import (
	"cmp"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/claim"
	"github.com/musterhq/muster/internal/testcert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/impact"
)

func TestEvidence_Claims(t *testing.T) {
	const (
		claimed  = `{id: s, snis: [a.test], acme: le}`
		outcomes = "ssl/s MEASURED: the outcomes of all requests"
		waits    = " gets its certificate, which is ordered after the rollout"
	)
	sources := map[claim.Claim]claim.Source{{Issuer: "le", Name: "issued.test"}: claim.Issued, {Issuer: "le", Name: "copy.test"}: claim.Inherited}
	own := func(snis string, names ...string) string {
		return "{id: own, snis: [" + snis + "], " + testcert.New(t, time.Hour, "", names...).Fields("") + "}"
	}
	const wildcard = `{id: s, snis: ["*.test"], acme: le}`
	for _, c := range []struct{ before, after, want string }{
		{`{id: s, snis: [a.test], cert: c, key: k}`, claimed, "ssl/s UNMEASURED: nothing shows whether a.test" + waits},
		{`{id: s, snis: [copy.test], cert: c, key: k}`, `{id: s, snis: [copy.test], acme: le}`, "ssl/s UNMEASURED: nothing shows whether copy.test" + waits},
		{`{id: s, snis: [issued.test], acme: le}`, `{id: s, snis: [issued.test], acme: other}`, "ssl/s UNMEASURED: nothing shows whether issued.test" + waits},
		{claimed, `{id: s, snis: [a.test, issued.test], acme: le}`, outcomes},
		{claimed, `{id: s, snis: [a.test], acme: le, ssl_protocols: [TLSv1.3]}`, outcomes},
		{claimed, `{id: s, snis: [a.test], cert: c, key: k}`, outcomes},

		// Names without a certificate to lose.
		{claimed, `{id: s, snis: [a.test], acme: other}`, outcomes},
		{claimed, `{id: s, snis: [a.test, B.test], acme: le}`, outcomes},
		{`{id: s, snis: [a.test], acme: le, status: 0}`, claimed, outcomes},
		{own("b.test", "*.test"), claimed, outcomes},
		{own(`"*"`, "b.test"), claimed, outcomes},
		{own(`"*.test"`, "*.test"), `{id: s, snis: [copy.test], acme: le}`, outcomes},
		{own("b.test", "b.test"), wildcard, outcomes},

		// Placeholders that take handshakes from a certificate, as from another owner's.
		{own(`"*.test"`, "*.test"), claimed, "ssl/s UNMEASURED: nothing shows whether a.test" + waits},
		{own(`"*"`, "a.test"), claimed, "ssl/s UNMEASURED: nothing shows whether a.test" + waits},
		{own(`"*"`, "b.test"), wildcard, "ssl/s UNMEASURED: nothing shows whether *.test" + waits},
		{own("b.test", "b.test"), `{id: own, snis: ["*.test"], acme: le}`, "ssl/own UNMEASURED: nothing shows whether *.test" + waits},
	} {
		st, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: state.GroupLevel}}})
		g, _ := st.Group("g")
		var d impact.Difference
		for _, text := range []string{c.before, c.after} {
			file, problems := resource.Decoder{}.File("test.yaml", []byte("ssls: ["+text+"]"))
			if len(problems) > 0 {
				t.Fatal(problems)
			}
			cmd := &musterv1.CommitCommand{Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: file.Resources[0]}}}, Secrets: map[string]string{}}
			for _, one := range claim.Of(file.Resources[0].GetSsl()) {
				cmd.Secrets[one.Ref()] = claim.Secret{Source: cmp.Or(sources[one], claim.SelfSigned)}.Encode()
			}
			after, err := state.Preview(g, cmd, "", nil)
			if err != nil {
				t.Fatal(err)
			}
			d, g = impact.Difference{Before: g.View(), After: after.Group.View(), Changes: after.Changes}, after.Group
		}
		if _, e := d.Evidence(nil); classes(e) != c.want {
			t.Errorf("%s, then %s:\n got %s\nwant %s", c.before, c.after, classes(e), c.want)
		}
	}
}
