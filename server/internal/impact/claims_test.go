package impact_test

import (
	"testing"

	"github.com/musterhq/muster/internal/claim"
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
	for _, c := range []struct{ before, after, want string }{
		{`{id: s, snis: [a.test], cert: c, key: k}`, claimed, "ssl/s UNMEASURED: nothing shows whether a.test" + waits},
		{claimed, `{id: s, snis: [a.test], acme: other}`, "ssl/s UNMEASURED: nothing shows whether a.test" + waits},
		{claimed, `{id: s, snis: [a.test, B.test], acme: le}`, "ssl/s UNMEASURED: nothing shows whether b.test" + waits},
		{`{id: s, snis: [a.test], acme: le, status: 0}`, claimed, "ssl/s UNMEASURED: nothing shows whether a.test" + waits},
		{claimed, `{id: s, snis: [a.test, issued.test], acme: le}`, outcomes},
		{claimed, `{id: s, snis: [a.test], acme: le, ssl_protocols: [TLSv1.3]}`, outcomes},
		{claimed, `{id: s, snis: [a.test], cert: c, key: k}`, outcomes},
	} {
		st, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g"}}})
		g, _ := st.Group("g")
		var d impact.Difference
		for _, text := range []string{c.before, c.after} {
			file, problems := resource.Decoder{}.File("test.yaml", []byte("ssls: ["+text+"]"))
			if len(problems) > 0 {
				t.Fatal(problems)
			}
			cmd := &musterv1.CommitCommand{Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: file.Resources[0]}}}, Secrets: map[string]string{}}
			for _, one := range claim.Of(file.Resources[0].GetSsl()) {
				secret := claim.Secret{Source: claim.SelfSigned}
				if one.Name == "issued.test" {
					secret.Source = claim.Issued
				}
				cmd.Secrets[one.Ref()] = secret.Encode()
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
