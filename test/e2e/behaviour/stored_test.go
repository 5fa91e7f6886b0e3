package behaviour

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"testing"

	"github.com/musterhq/muster/internal/openid"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

const fixedPublicKey = `-----BEGIN PUBLIC KEY-----
MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEAr00VDzrfb7yphclkqptj
g4no07hudF/7wyKauMGlRJvNxjs+YRCM22OUA/hmGOpLnF//NqeDG3YUWTZNTdXS
baZ75KrZEwIR75HrOGHVx2KPk6v1qKVJLlQPqrLy0WFz7p1PmU9O+hKkuDH3jNe3
gVQla9Xl3hVPEZR/92KtXVrT5fzBzJMF0P/v4jWngjd71nTxc1RqAWtXsQgDJQcC
Q0PhxCQo/AaSTmDurUjhZl5tO4wei7QSKBzbMJ2tfZlmJsHwfqtGvYgvoSt1nQiN
P+45UbXpaBSja6M8AFS9y3xgMPcZDvaBQdmAG5P0wrMItG0XAuJUVGenB0QJiil4
3wIDAQAB
-----END PUBLIC KEY-----`

// withFixedValues is World.Expand with values that are the same in every run.
func withFixedValues(t *testing.T, config string) string {
	expanded := placeholder.ReplaceAllStringFunc(config, func(found string) string {
		switch placeholder.FindStringSubmatch(found)[1] {
		case "":
			return "$"
		case "idpkey", "rsakey":
			return fmt.Sprintf("%q", fixedPublicKey)
		case "ca", "cert", "key":
			return fmt.Sprintf("%q", found[1:])
		}
		sum := sha256.Sum256([]byte(found))
		return fmt.Sprint(10000 + int(sum[0])<<7 + int(sum[1]))
	})
	if !convertComment.MatchString(config) {
		return expanded
	}
	out, err := converted(expanded)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// stored returns a group with a configuration, whether or not a server would accept it. The problems are
// those of validation.
func stored(t *testing.T, config string) (*state.Group, resource.Problems) {
	file, problems := resource.DecodeFile("config.yaml", []byte(config))
	commit := &musterv1.CommitCommand{Group: "g", Secrets: map[string]string{}}
	for _, r := range file.Resources {
		problems = append(problems, resource.Validator{Plugins: plugin.Set()}.Resource(r)...)
		commit.Changes = append(commit.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
		if url := openid.DocumentURL(r); url != "" {
			commit.Secrets[url] = openid.Placeholder
		}
	}
	st, created := state.New().Take(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Name: "g", Level: state.GroupLevel}}})
	st, committed := st.Take(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: commit}})
	if err := cmp.Or(created.Err, committed.Err); err != nil {
		t.Fatalf("%v in:\n%s", err, config)
	}
	group, _ := st.Group("g")
	return group, problems
}
