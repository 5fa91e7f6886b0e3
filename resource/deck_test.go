package resource

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func deckVariable(name string) (string, bool) {
	value, found := map[string]string{
		"KEY": "k-1", "INT": "+060", "BOOL": "T", "FLOAT": "1.50", "LINES": "a\nb: c", "YAML": `x", admin: true, y: "`, "AGAIN": `${{ env "KEY" }}`, "SECRET": "CANARY",
	}[name]
	return value, found
}

func plainValue(v *Value) any {
	switch data := v.Data.(type) {
	case []*Value:
		var items []any
		for _, item := range data {
			items = append(items, plainValue(item))
		}
		return items
	case []Member:
		object := map[string]any{}
		for _, m := range data {
			object[m.Name] = plainValue(m.Value)
		}
		return object
	}
	return v.Data
}

func TestDocuments_ReadDeckExpressions(t *testing.T) {
	for text, want := range map[string]string{
		`a: ${{ env "KEY" }}`:                                  `{"a":"k-1"}`,
		`a: "${{ env "KEY" }}:${{env "INT"}}"`:                 `{"a":"k-1:+060"}`,
		`a: '${{ env "KEY" }}'`:                                `{"a":"k-1"}`,
		`a: "${{ env \"KEY\" }}"`:                              `{"a":"k-1"}`,
		`a: ${{ env "INT" | toInt }}`:                          `{"a":60}`,
		`a: "${{ env "INT"|toInt }}"`:                          `{"a":"60"}`,
		`a: [${{ env "BOOL" | toBool }}, /${{ env "KEY" }}]`:   `{"a":[true,"/k-1"]}`,
		`{${{ env "KEY" }}: ${{ env "FLOAT" | toFloat }}}`:     `{"k-1":1.5}`,
		`{"a": "${{ env "KEY" }}", /* b */ "c": 1}`:            `{"a":"k-1","c":1}`,
		`{"a": ${{ env "INT" | toInt }}}`:                      `{"a":60}`,
		"a: |\n  ${{ env \"LINES\" | indent 2 }}\nc: 1":        `{"a":"a\nb: c\n","c":1}`,
		"a:\n  ${{ env \"LINES\" | indent 2 }}":                `{"a":"a\nb: c"}`,
		`{a: "${{ env "YAML" }}"}`:                             `{"a":"x\", admin: true, y: \""}`,
		`a: "${{ env "AGAIN" }}"`:                              `{"a":"${{ env \"KEY\" }}"}`,
		"# ${{ if x }} ${{ env \"UNSET\" }}\na: ${{UNSET:=1}}": `{"a":1}`,
	} {
		documents, problems := Decoder{Env: deckVariable}.Documents("f", []byte(text))
		if len(problems) > 0 {
			t.Errorf("%s: %v", text, problems)
			continue
		}
		if got, _ := json.Marshal(plainValue(documents[0])); string(got) != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

func TestDocuments_NameWhatAnExpressionLacks(t *testing.T) {
	for text, want := range map[string]string{
		`a: "${{ env "KEY" | default "CANARY" }}"`:                `1:4: "default" is not supported`,
		`a: ${{ printf "%s" (env "KEY") }}`:                       `1:4: "printf" is not supported`,
		"a: 1\n${{ if eq (env \"KEY\") \"CANARY\" }}\nb: 1\nc: 2": `2:1: "if" is not supported`,
		`a: ${{ toInt (env "INT") }}`:                             "1:4: this form of template expression is not supported",
		`a: ${{ env "KEY"`:                                        "1:4: this form of template expression is not supported",
		`a: ${{- env "KEY" }}`:                                    "1:4: a - that trims blanks is not supported",
		`a: ${{ env "SECRET" | toInt }}`:                          "1:4: the variable SECRET must be an integer for toInt",
		`a: ${{ env "SECRET" | toBool }}`:                         "1:4: the variable SECRET must be true or false for toBool",
		`a: ${{ env "SECRET" | toFloat }}`:                        "1:4: the variable SECRET must be a number for toFloat",
		`{a: "${{ env "KEY" }}", b: ${{ env "UNSET" | toInt }}}`:  "1:28: the environment variable UNSET is not set",
		`{"a": "${{ env "KEY" }}", "b": "${{ env "UNSET" }}"}`:    "1:32: the environment variable UNSET is not set",
	} {
		_, problems := Decoder{Env: deckVariable}.Documents("f", []byte(text))
		if len(problems) != 1 {
			t.Errorf("%s: got %v, want one problem", text, problems)
			continue
		}
		p := problems[0]
		if got := fmt.Sprintf("%d:%d: %s\n%s", p.Line, p.Column, p.Message, p.Excerpt); !strings.HasPrefix(got, want) || strings.Contains(got, "CANARY") {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
	if _, problems := (Decoder{}).Documents("f", []byte(`a: "${{ env "KEY" }}"`)); len(problems) != 1 || !strings.Contains(problems[0].Hint, "--env") {
		t.Errorf("without variables: got %v", problems)
	}
}
