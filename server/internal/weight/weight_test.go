package weight

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func encoded(t *testing.T, m proto.Message, text string) []byte {
	t.Helper()
	if err := protojson.Unmarshal([]byte(text), m); err != nil {
		t.Fatal(err)
	}
	data, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func lists(n int) string { return strings.TrimSuffix(strings.Repeat("[],", n), ",") }

func TestWeight_CountsFreeValuesInEachForm(t *testing.T) {
	route := fmt.Sprintf(`{"route": {"id": "r", "plugins": {"p": {"a": [%s]}}}}`, lists(1000))
	for name, c := range map[string]struct {
		request proto.Message
		text    string
	}{
		"a commit": {&musterv1.CommitRequest{}, `{"group": "g", "changes": [{"put": ` + route + `}]}`},
		"a part":   {&musterv1.CommitInPartsRequest{}, `{"part": {"group": "g", "changes": [{"put": ` + route + `}]}}`},
		"a trace":  {&musterv1.TraceRequestRequest{}, `{"group": "g", "changes": [{"put": ` + route + `}]}`},
		"a diff":   {&musterv1.DescribeChangesRequest{}, `{"group": "g", "changes": [{"before": ` + route + `, "after": ` + route + `}]}`},
	} {
		data, kind := encoded(t, c.request, c.text), c.request.ProtoReflect().Descriptor()
		w := OfMessage(kind, data)
		if !HasObjects(kind) || w.Objects != 1 || w.Bytes < 4000 || w.Bytes > 4100 || w.CompiledBytes < 100_000 || w.CompiledBytes > 101_000 {
			t.Errorf("%s weighs %+v", name, w)
		}
		if err := proto.Unmarshal(WithoutObjects(kind, data), c.request); err != nil || proto.Size(c.request) > 5 || !strings.Contains(fmt.Sprint(c.request), `"g"`) {
			t.Errorf("%s without objects is %v: %v", name, c.request, err)
		}
		for cut := range 40 { // malformed input must not panic
			OfMessage(kind, data[cut:len(data)-cut])
		}
	}
	if HasObjects((&musterv1.GetGroupRequest{}).ProtoReflect().Descriptor()) {
		t.Error("GetGroupRequest has objects")
	}
}

func TestOfJSON(t *testing.T) {
	for text, want := range map[string]uint64{
		`{"uris": ["/a", "plugins", "/b"]}`:            5 * typedValue,
		`{"plugins": {"a": [1, {"b": "c"}]}, "id": 1}`: 3*typedValue + 4*FreeValue,
		`{"plugin\u0073": {"a": []}}`:                  2*typedValue + FreeValue,
		`{"vars": [[], []], "x": [[], []]}`:            5*typedValue + 2*FreeValue,
		`{"vars": [[], } [], []`:                       2*typedValue + FreeValue,
		`]`:                                            0,
	} {
		if got := OfJSON("/v1/groups/plugins/commit", []byte(text)).CompiledBytes; got != want {
			t.Errorf("%s weighs %d, want %d", text, got, want)
		}
	}
}

func TestOfJSON_ByPath(t *testing.T) {
	const commit = `{"changes": [{"put": {"route": {"id": "abc", "plugins": {"put": {}}}}}, {"delete": {"id": "long-name"}}]}`
	for _, c := range []struct {
		path, body string
		want       Weight
	}{
		{"/v1/groups/g/commit", commit, Weight{Objects: 1, Bytes: 17, CompiledBytes: 10*typedValue + FreeValue}},
		{"/v1/groups/g/describe-changes", `[[], [], []]`, Weight{Bytes: 2, CompiledBytes: 2 * typedValue}},
		{"/apisix/admin/routes/1/plugins/cors", `[[]]`, Weight{Bytes: 4, CompiledBytes: 2 * FreeValue}},
		{"/apisix/admin/plugin_metadata/syslog", `[[]]`, Weight{Bytes: 4, CompiledBytes: 2 * FreeValue}},
		{"/groups/shop/apisix/admin/routes/1/vars", `[[]]`, Weight{Bytes: 4, CompiledBytes: 2 * FreeValue}},
	} {
		if got := OfJSON(c.path, []byte(c.body)); got != c.want {
			t.Errorf("%s weighs %+v, want %+v", c.path, got, c.want)
		}
	}
}

func TestOfMessage_CountsTheElementsOfLists(t *testing.T) {
	r := &musterv1.CommitRequest{}
	data := encoded(t, r, `{"changes": [{"put": {"route": {"hosts": [`+strings.Repeat(`"",`, 999)+`""]}}}]}`)
	if w := OfMessage(r.ProtoReflect().Descriptor(), data); w.CompiledBytes < 1000*typedValue {
		t.Errorf("1000 empty hosts weigh %+v", w)
	}
}

func TestFreeForm_HasEveryFreeFormField(t *testing.T) {
	seen := map[protoreflect.FullName]bool{}
	var visit func(protoreflect.MessageDescriptor)
	visit = func(m protoreflect.MessageDescriptor) {
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			inner := f.Message()
			if f.IsMap() {
				inner = f.MapValue().Message()
			}
			switch {
			case inner == nil || seen[inner.FullName()]:
			case inner.ParentFile().Path() == "google/protobuf/struct.proto":
				if !freeForm(f.JSONName()) || !freeForm(f.TextName()) {
					t.Errorf("freeForm lacks %s", f.FullName())
				}
			default:
				seen[inner.FullName()] = true
				visit(inner)
			}
		}
	}
	visit((&musterv1.Resource{}).ProtoReflect().Descriptor())
}

func TestCheck(t *testing.T) {
	limit := proto.Uint64(1000)
	for name, c := range map[string]struct {
		weight  Weight
		quota   *musterv1.GetQuotaResponse
		refusal string
	}{
		"no quota":                {Weight{1e9, 1e9, 1e9}, &musterv1.GetQuotaResponse{}, ""},
		"objects":                 {Weight{Objects: 1251}, &musterv1.GetQuotaResponse{Quota: &musterv1.Quota{Objects: limit}}, "1000 objects"},
		"bytes":                   {Weight{Bytes: 1251}, &musterv1.GetQuotaResponse{Quota: &musterv1.Quota{Bytes: limit}}, "1000 bytes"},
		"compiled bytes":          {Weight{CompiledBytes: 1251}, &musterv1.GetQuotaResponse{Quota: &musterv1.Quota{CompiledBytes: limit}}, "1000 compiled bytes"},
		"left to the exact check": {Weight{Bytes: 1250}, &musterv1.GetQuotaResponse{Quota: &musterv1.Quota{Bytes: limit}}, ""},
		"above the quota already": {Weight{Objects: 5000}, &musterv1.GetQuotaResponse{Quota: &musterv1.Quota{Objects: limit}, UsedObjects: 5000}, ""},
	} {
		err := c.weight.Check("g", c.quota)
		if (c.refusal == "" && err != nil) || (c.refusal != "" && (status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), c.refusal))) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
