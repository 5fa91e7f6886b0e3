package extension

import (
	"net/http"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestRewriteEvents_PassesEachEventAsSoonAsItIsWhole(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		events := rapid.SliceOfN(rapid.StringMatching(`data: [ab]{0,3}(\nid: 1)?(\n\n|\r\n\r\n|\r\r)`), 0, 4).Draw(t, "events")
		r := &Response{Header: http.Header{}}
		r.RewriteEvents(func(event []byte) []byte { return []byte("<" + string(event) + ">") })
		stream, got := strings.Join(events, "")+"rest", ""
		for sent := 0; sent < len(stream); {
			part := stream[sent : sent+rapid.IntRange(1, len(stream)-sent).Draw(t, "length")]
			sent += len(part)
			out, err := r.Pass([]byte(part), false)
			got += string(out)
			want, end := "", 0
			for _, event := range events {
				if end += len(event); end <= sent {
					want += "<" + event + ">"
				}
			}
			if err != nil || got != want {
				t.Fatalf("after %q: %q, %v; want %q", stream[:sent], got, err, want)
			}
		}
		if out, err := r.Pass(nil, true); err != nil || string(out) != "<rest>" {
			t.Fatalf("at the end: %q, %v", out, err)
		}
	})
}
