package behaviour

import (
	"cmp"
	"crypto/sha256"
	"flag"
	"fmt"
	"hash"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/dataplane/gateway"
	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/openid"
	"github.com/musterhq/muster/internal/routing"
	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
)

var rewrite = flag.Bool("rewrite", false, "rewrite "+pinnedFile+" and "+differencesPage)

const pinnedFile = "testdata/pinned.txt"

const pinnedPublicKey = `-----BEGIN PUBLIC KEY-----
MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEAr00VDzrfb7yphclkqptj
g4no07hudF/7wyKauMGlRJvNxjs+YRCM22OUA/hmGOpLnF//NqeDG3YUWTZNTdXS
baZ75KrZEwIR75HrOGHVx2KPk6v1qKVJLlQPqrLy0WFz7p1PmU9O+hKkuDH3jNe3
gVQla9Xl3hVPEZR/92KtXVrT5fzBzJMF0P/v4jWngjd71nTxc1RqAWtXsQgDJQcC
Q0PhxCQo/AaSTmDurUjhZl5tO4wei7QSKBzbMJ2tfZlmJsHwfqtGvYgvoSt1nQiN
P+45UbXpaBSja6M8AFS9y3xgMPcZDvaBQdmAG5P0wrMItG0XAuJUVGenB0QJiil4
3wIDAQAB
-----END PUBLIC KEY-----`

// The digests are those of release 0.7, whose data planes must get the same output from this release.
func TestPinned_OutputOfPreviousRelease(t *testing.T) {
	testmode.SkipIfShort(t)
	cases, err := Load("testdata")
	if err != nil {
		t.Fatal(err)
	}
	got := []string{"# case xds problems traces"}
	for _, c := range cases {
		got = append(got, pinnedLine(t, c))
	}
	if *rewrite {
		if err := os.WriteFile(pinnedFile, []byte(strings.Join(got, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(pinnedFile)
	if err != nil {
		t.Fatal(err)
	}
	if diff := gocmp.Diff(strings.Split(strings.TrimSpace(string(want)), "\n"), got); diff != "" {
		t.Errorf("%s differs (-want +got). Run with -rewrite for a new or edited case.\n%s", pinnedFile, diff)
	}
}

func pinnedLine(t *testing.T, c *Case) string {
	d := digests{sha256.New(), sha256.New(), sha256.New()}
	for _, name := range slices.Sorted(maps.Keys(c.Configs)) {
		d.add(t, withFixedValues(t, c.Configs[name]), c.Steps)
	}
	return fmt.Sprintf("%s %.6x %.6x %.6x", c.Name, d.xds.Sum(nil), d.problems.Sum(nil), d.traces.Sum(nil))
}

// withFixedValues is World.Expand with values that are the same in every run.
func withFixedValues(t *testing.T, config string) string {
	expanded := placeholder.ReplaceAllStringFunc(config, func(found string) string {
		switch placeholder.FindStringSubmatch(found)[1] {
		case "":
			return "$"
		case "idpkey", "rsakey":
			return fmt.Sprintf("%q", pinnedPublicKey)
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

type digests struct{ xds, problems, traces hash.Hash }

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

// add compiles a configuration, and traces the steps.
func (d digests) add(t *testing.T, config string, steps []Step) {
	group, problems := stored(t, config)
	compiled, delta, refused := compile.Full(group.View())
	_, proxyless := compile.FullProxyless(group.View())
	for _, r := range slices.Concat(delta.Upsert, proxyless.Upsert) {
		fmt.Fprintln(d.xds, r.Key, r.View, r.Origins, len(r.Body))
		d.xds.Write(r.Body)
		if r.Name == compile.RouteConfig {
			forEnvoy, _ := compile.RouteConfigurationForEnvoy(r.Body)
			d.xds.Write(forEnvoy)
		}
	}
	var lines []string
	for _, p := range slices.Concat(problems, refused, compiled.Warnings()) {
		lines = append(lines, withPagePaths(fmt.Sprintln(p.Object, p.Path, p.Code, p.Warning, formerWording.Replace(p.Message), p.Hint)))
	}
	slices.Sort(lines)
	fmt.Fprintln(d.problems, lines)
	traces := map[string]string{} // many steps differ only in their headers, and each trace decodes the listener
	for _, s := range steps {
		if _, known := traces[s.Send]; !known {
			traces[s.Send] = traceLine(compiled, group.View(), s.Send)
		}
		fmt.Fprint(d.traces, traces[s.Send])
	}
}

// traceLine returns the trace of a step's request, or "" if it cannot be traced.
func traceLine(compiled *compile.Compiled, view state.View, send string) string {
	method, url, _ := strings.Cut(send, " ")
	req, err := routing.Parse(&musterv1.TraceRequestRequest{Method: method, Url: url})
	if err != nil {
		return ""
	}
	trace, err := compiled.Trace(view, req, gateway.MatchRequest)
	for i, note := range trace.GetNotes() {
		trace.Notes[i] = withPagePaths(note)
	}
	encoded, _ := proto.MarshalOptions{Deterministic: true}.Marshal(withoutNames(trace))
	return fmt.Sprintln(encoded, err)
}

// formerWording restores the two warnings in which 0.7 named a feature level.
var formerWording = strings.NewReplacer("also denies Mozilla", "from level 4 also denies Mozilla", "matches no browser,", "matches no browser from feature level 4,")

// withPagePaths replaces the manual's URLs with the pages' paths. The digests pin the page that a message names,
// wherever the manual is published.
func withPagePaths(message string) string { return strings.ReplaceAll(message, manual.URL(""), "") }

// withoutNames removes the fields of a trace that only name its objects, and that the releases lack.
func withoutNames(trace *musterv1.TraceRequestResponse) *musterv1.TraceRequestResponse {
	if trace == nil {
		return nil
	}
	trace.ListenerKey, trace.SslKey = nil, nil
	for _, r := range append(trace.GetNearMisses(), trace.GetRoute()) {
		if r != nil {
			r.Key, r.ServiceKey = nil, nil
		}
	}
	for _, p := range trace.GetPlugins() {
		p.Source.DisplayName = ""
	}
	for _, u := range trace.GetUpstreams() {
		if u.GetSource() != nil {
			u.Source.DisplayName = ""
		}
	}
	return trace
}
