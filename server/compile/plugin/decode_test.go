package plugin

import (
	"encoding/json"
	"net/netip"
	"reflect"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"
)

func TestDecode_AgreesWithJSON(t *testing.T) {
	type common struct {
		Inherited string
		Text      string `json:"text"`
	}
	type settings struct {
		common
		Text     string `json:"text"`
		Flag     bool   `json:"flag,omitempty"`
		Small    int8
		Count    uint32 `json:"count"`
		Large    int64
		Ratio    float64
		Optional *int
		Quoted   int `json:"quoted,string"`
		Address  netip.Addr
		List     []string
		Nested   struct{ Kept, Dropped any }
		Ignored  any
		Skipped  any `json:"-"`
		private  any
	}
	names := []string{"inherited", "text", "flag", "small", "count", "large", "ratio", "optional", "quoted", "address", "list", "nested", "ignored", "skipped", "private", "absent"}
	values := []string{`null`, `true`, `false`, `""`, `"7"`, `"10.0.0.1"`, `0`, `-0.0`, `7`, `-7`, `1.5`, `300`, `5e9`, `9007199254740994`, `1e30`, `[]`, `["a", "b"]`, `["a", 1]`, `{"kept": 1, "dropped": 2}`}
	for _, name := range names {
		for _, fallback := range []any{nil, "default", 3.0, true} {
			property := &Schema{Type: "object", Default: fallback, Unused: name == "ignored", Properties: map[string]*Schema{"kept": {}}}
			schema := &Schema{Type: "object", Properties: map[string]*Schema{name: property}}
			texts := []string{`{}`, `{"Text": "not in the schema"}`}
			for _, value := range values {
				texts = append(texts, `{"`+name+`": `+value+`}`)
			}
			for _, text := range texts {
				c := Config{Struct: &structpb.Struct{}, schema: schema}
				if err := json.Unmarshal([]byte(text), c.Struct); err != nil {
					t.Fatal(err)
				}
				got := settings{Text: "before", Flag: true, Count: 1, private: 1}
				want := got
				c.decode(&got)
				throughJSON(c.withDefaults(), &want)
				if !reflect.DeepEqual(got, want) {
					t.Errorf("%s with the default %v for %s: got %+v, want %+v", text, fallback, name, got, want)
				}
			}
		}
	}
}
