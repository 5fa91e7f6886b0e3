package weight

import (
	"bytes"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestOutlineJSON(t *testing.T) {
	for _, c := range []struct {
		text, want string
		values     uint64
	}{
		{`{"changes": [{"put": {"route": {"uris": ["/a", "/b"]}}}, {}], "now": true}`, `{"changes":[{"put":{"route":{}}}],"now":true}`, 10},
		{`{"a": ["],\"[", 2], "b": [ ], "c": {}}`, `{"a":["],\"["],"b":[],"c":{}}`, 6},
		{`[` + lists(1000) + `]`, `[[]]`, 1001},
		{`"` + strings.Repeat("a", maxOutline) + `"`, ``, 1},
		{`]], "\`, `]],"\`, 2},
	} {
		if got, values := OutlineJSON([]byte(c.text)); string(got) != c.want || values != c.values {
			t.Errorf("%.80s: got %.80s and %d values, want %s and %d", c.text, got, values, c.want, c.values)
		}
	}
}

func TestOutline_HasTheGroupAndTheFirstChange(t *testing.T) {
	text := `{"part": {"group": "g", "now": true, "changes": [{"put": {"route": {"id": "r", "plugins": {"p": {"a": [` + lists(1000) + `]}}}}}, {}]}}`
	got, want := &musterv1.CommitInPartsRequest{}, &musterv1.CommitInPartsRequest{}
	data, kind := encoded(t, got, text), got.ProtoReflect().Descriptor()
	encoded(t, want, `{"part": {"group": "g", "now": true, "changes": [{"put": {"route": {}}}]}}`)
	for _, repeats := range []int{1, 3} { // decoding appends the lists of a repeated part
		if err := proto.Unmarshal(Outline(kind, bytes.Repeat(data, repeats)), got); err != nil || !proto.Equal(got, want) {
			t.Errorf("%d times: %v: %v", repeats, got, err)
		}
	}
	for cut := range 40 { // malformed input must not panic
		Outline(kind, data[cut:len(data)-cut])
		Values(kind, data[cut:len(data)-cut])
	}
}

func TestValues_AreAboutThoseOfTheJSON(t *testing.T) {
	many := func(value string) string { return strings.Repeat(value+",", 999) + value }
	for text, request := range map[string]proto.Message{
		`{"changes": [{"after": {"route": {"plugins": {"p": {"a": [` + many(`{"b": []}`) + `]}}}}}]}`: &musterv1.DescribeChangesRequest{},
		`{"reported": [` + many(`{}`) + `]}`:   &musterv1.CheckTextRequest{},
		`{"ids": [` + many(`""`) + `]}`:        &musterv1.GetNamesRequest{},
		`{"revisions": [` + many(`300`) + `]}`: &musterv1.CheckRollbacksRequest{},
	} {
		_, want := OutlineJSON([]byte(text))
		if got := Values(request.ProtoReflect().Descriptor(), encoded(t, request, text)); got > want || got+5 < want {
			t.Errorf("%.40s has %d values, and its JSON %d", text, got, want)
		}
	}
}
