package apisixapi_test

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// A conversation is a file of exchanges, separated by empty lines:
//
//	[adc: | a7:] METHOD URL
//	[Header: value]
//	[body]
//	=> STATUS [[/json/pointer] JSON]
//	[Header: value]
//
// In expected strings, `...` matches any text, and by itself any value. create_time and update_time are ignored.
var (
	exchange = regexp.MustCompile(`(?s)^(?:(adc|a7): )?([A-Z]+) (\S+)\n((?:[A-Z][\w-]+: [^\n]*\n)*)(.*)=> (\d+) ?(/\S+)?(.*?)((?:\n[A-Z][\w-]+: [^\n]*)*)\n?$`)
	comment  = regexp.MustCompile(`(?m)^#.*\n?`)
)

func TestConversations(t *testing.T) {
	testmode.SkipIfShort(t)
	files, _ := filepath.Glob("testdata/*.txt")
	if len(files) == 0 {
		t.Fatal("there are no conversations")
	}
	cert, key := certificate(t)
	variables := strings.NewReplacer("$EDGE", "gateway_group_id=edge", "$DEFAULT", "gateway_group_id=default", "$CERT", strconv.Quote(cert), "$KEY", strconv.Quote(key))
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			s := start(t)
			if strings.Contains(string(text), "listener_ids") {
				s.commit(&musterv1.CommitRequest{Group: "default", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: &musterv1.Resource{
					Kind: &musterv1.Resource_Listener{Listener: &musterv1.Listener{Id: "internal", Port: 8081}},
				}}}}})
			}
			for block := range strings.SplitSeq(string(text), "\n\n") {
				if block = comment.ReplaceAllString(block, ""); block != "" {
					s.replay(variables.Replace(block))
				}
			}
		})
	}
}

func (s *testServer) replay(block string) {
	m := exchange.FindStringSubmatch(block)
	if m == nil {
		s.t.Fatalf("not an exchange:\n%s", block)
	}
	tool, method, url, headers, body, status, pointer, want, wantHeaders := m[1], m[2], m[3], m[4], m[5], m[6], m[7], m[8], m[9]
	header := headerOf(headers)
	header.Set("User-Agent", map[string]string{"": "curl/8.5.0", "adc": "axios/1.18.1", "a7": "Go-http-client/1.1"}[tool])
	got := s.do(method, url, body, header)
	s.checkAgainstDocument(got)
	matches := strconv.Itoa(got.status) == status
	for name, values := range headerOf(wantHeaders) {
		matches = matches && match(values[0], got.header.Get(name))
	}
	if want != "" {
		var expected any
		if err := json.Unmarshal([]byte(want), &expected); err != nil {
			s.t.Fatalf("%v in\n%s", err, block)
		}
		matches = matches && match(expected, got.at(pointer))
	}
	if !matches {
		s.t.Errorf("%s\nbut got %d %s%v", block, got.status, got.body, got.header)
	}
}

func headerOf(lines string) http.Header {
	header := http.Header{}
	for line := range strings.SplitSeq(lines, "\n") {
		if name, value, found := strings.Cut(line, ": "); found {
			header.Set(name, value)
		}
	}
	return header
}

func match(want, got any) bool {
	switch want := want.(type) {
	case string:
		text, isText := got.(string)
		pattern := "(?s)^" + strings.ReplaceAll(regexp.QuoteMeta(want), `\.\.\.`, ".*") + "$"
		return (want == "..." && got != nil) || (isText && regexp.MustCompile(pattern).MatchString(text))
	case []any:
		list, isList := got.([]any)
		return isList && slices.EqualFunc(want, list, match)
	case map[string]any:
		fields, isObject := got.(map[string]any)
		delete(fields, "create_time")
		delete(fields, "update_time")
		for name, value := range want {
			isObject = isObject && match(value, fields[name])
		}
		return isObject && len(fields) == len(want)
	}
	return want == got
}
