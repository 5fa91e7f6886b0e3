package resource

import (
	"strings"
	"testing"
)

func TestAliases_RepeatInProportionToTheText(t *testing.T) {
	const block = `x-block: &b {upstream: {nodes: [{host: a, port: 80, weight: 1}, {host: b, port: 80, weight: 1}], timeout: {connect: 1, send: 5, read: 5}},
  plugins: {key-auth: {header: key}, cors: {allow_origins: "https://a.test", max_age: 5}, request-id: {}, prometheus: {prefer_name: true},
  limit-count: {count: 100, time_window: 60, rejected_code: 429}, ip-restriction: {whitelist: [10.0.0.0/8, 192.168.0.0/16]}}}
routes:
`
	list := func(name string, n int, item string) string {
		return "x-" + name + ": &" + name + " [" + copies(n, item, ",") + "]\n"
	}
	padding := func(n int) string { return strings.Repeat("\n", n) }
	routes := block + copies(20_000, "- {uri: /#, <<: *b}", "\n")
	for name, test := range map[string]struct {
		text    string
		decoder Decoder
		// want is part of the error, which is at an alias in that line.
		want string
		line int
	}{
		"20,000 routes share a block":  {text: routes},
		"a few routes share long list": {text: list("a", 2000, "#") + list("b", 100, "*a")},
		"at a server":                  {text: routes, decoder: Decoder{Small: true}, want: "repeat more than 262144 values"},
		"values of a short text":       {text: list("a", 100, "0") + list("b", 100, "*a"), want: "more than 2080 values, the limit for an input of 520 characters", line: 2},
		"strings of a short text":      {text: list("a", 1, strings.Repeat("x", 2000)) + list("b", 50, "*a") + list("c", 50, "*b"), want: "bytes of text", line: 3},
		"keys":                         {text: "x-a: &a " + strings.Repeat("x", 1<<20) + "\n" + list("b", 65, "{*a : 1}"), want: "more than 64 MiB", line: 2},
		"all values":                   {text: list("a", 2100, "0") + list("b", 2100, "*a") + padding(2<<20), want: "the input contains more than 4194304 values", line: 2},
	} {
		t.Run(name, func(t *testing.T) {
			_, problems := test.decoder.parseFile("f", []byte(test.text))
			if test.want == "" && len(problems) == 0 {
				return
			}
			if test.want == "" || len(problems) != 1 || !strings.Contains(problems[0].Message, test.want) || (test.line > 0 && problems[0].Line != test.line) {
				t.Errorf("got %v, want %q at line %d", problems, test.want, test.line)
			}
		})
	}
}

func TestValues_TooManyAreRefusedBeforeTheParse(t *testing.T) {
	for _, text := range []string{"[" + strings.Repeat("0,", maxNodes) + "]", "{" + strings.Repeat("a,", maxNodes) + "}", strings.Repeat("-\n", maxNodes)} {
		data := []byte(text)
		var problems Problems
		allocated := allocatedBy(func() { _, problems = DecodeFile("f", data) })
		if len(problems) != 1 || !strings.Contains(problems[0].Message, "more than 4194304 values") || allocated > 1<<20 {
			t.Errorf("%.6q: %v after %d bytes", text, problems, allocated)
		}
	}
	if _, problems := DecodeFile("f", []byte("# "+strings.Repeat(",", 3*maxNodes))); len(problems) > 0 {
		t.Errorf("commas in a comment: %v", problems)
	}
}
