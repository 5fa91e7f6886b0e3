package catalog

import (
	"maps"
	"net/textproto"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestVariables_RowsAreComplete(t *testing.T) {
	if !slices.IsSortedFunc(variables, func(a, b Variable) int { return strings.Compare(a.Name, b.Name) }) {
		t.Error("the table is not sorted by name")
	}
	for _, row := range variables {
		name := strings.Replace(row.String(), "NAME", "a_b", 1)
		v := VariableNamed(name)
		switch all := v.Places; {
		case v.Name != row.Name:
			t.Errorf("%s is looked up as %q", name, v.Name)
		case v.Meaning == "" || v.value == nil || v.DiffersIn&^all != 0:
			t.Errorf("%s: the row is incomplete or contradicts itself", name)
		case all&(InLocalLimits|inHeaders|InLogFiles) != 0 && v.Format() == "":
			t.Errorf("%s has no format for Envoy", name)
		}
		v.Value(&Exchange{}) // a request that was refused early has few fields
	}
}

func TestVariables_CommonOnesAreUsableEverywhere(t *testing.T) {
	for name := range strings.FieldsSeq("remote_addr host uri request_uri args request_method scheme http_x_a arg_a cookie_a") {
		for place := InConditions; place <= InLogStores; place <<= 1 {
			if !VariableNamed(name).UsableIn(place) {
				t.Errorf("%s is not usable in place %b", name, place)
			}
		}
	}
	for _, name := range []string{"", "http_", "arg_", "nope", "http_a)%"} {
		if VariableNamed(name).UsableIn(InRequestHeaders) {
			t.Errorf("%q is usable in a header", name)
		}
	}
}

func TestVariables_Values(t *testing.T) {
	x := &Exchange{
		Host: "Shop.Test:8080", Path: "/a%20b", Query: "x=1%262&x=2&y;z=%zz",
		Header: map[string][]string{"Tenant_id": {"c"}, "Tenant-Id": {"a", "b"}, "Cookie": {`a=1; b="2"`, "a=3"}},
	}
	for name, want := range map[string][2]string{ // as a value, and as a key
		"host": {"shop.test", "shop.test"}, "http_host": {"Shop.Test:8080", "shop.test"}, "uri": {"/a b", "/a b"},
		"arg_x": {"1&2", "1&2"}, "arg_y;z": {"%zz", "%zz"}, "http_Tenant_ID": {"a, b, c", "a"},
		"cookie_a": {"1", "1"}, "cookie_b": {"2", "2"}, "cookie_c": {}, "nope": {},
	} {
		if v := VariableNamed(name); v.Value(x) != want[0] || v.Key(x) != want[1] {
			t.Errorf("%s is %q, as a key %q; want %q", name, v.Value(x), v.Key(x), want)
		}
	}
}

func TestVariables_HeaderInAnySpelling(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		words := rapid.SliceOfN(rapid.StringMatching(`[a-c1]{1,3}`), 1, 6).Draw(t, "words")
		sent := words[0]
		for _, word := range words[1:] {
			sent += rapid.SampledFrom([]string{"-", "_"}).Draw(t, "separator") + word
		}
		name := strings.Join(words, "_")
		header := map[string][]string{textproto.CanonicalMIMEHeaderKey(sent): {"v"}, "Z" + sent: {"other"}}
		if got := VariableNamed("http_" + name).Value(&Exchange{Header: header}); got != "v" {
			t.Errorf("http_%s of %v is %q", name, header, got)
		}
		if len(words) <= 4 && !slices.Contains(Spellings(name), sent) {
			t.Errorf("%v lacks %s", Spellings(name), sent)
		}
		RemoveHeader(header, name)
		if !slices.Equal(slices.Collect(maps.Keys(header)), []string{"Z" + sent}) {
			t.Errorf("without %s: %v", name, header)
		}
	})
}

// captured applies the regular expression of a CEL format as Envoy does.
func captured(format, text string) string {
	_, regex, _ := strings.Cut(strings.TrimSuffix(format, "'))%"), ", r'")
	return append(regexp.MustCompile(`^(?:`+regex+`)$`).FindStringSubmatch(text), "", "")[1]
}

func TestVariables_FormatsAgreeWithValues(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		names := rapid.SampledFrom([]string{"a", "ab", "ba", "a.b", "aab"})
		var pairs []string
		for range rapid.IntRange(0, 4).Draw(t, "pairs") {
			pairs = append(pairs, names.Draw(t, "name")+"="+rapid.StringMatching(`(a|b|=|%0A|\+){0,3}`).Draw(t, "value"))
		}
		name, cookies := names.Draw(t, "wanted"), strings.Join(pairs, rapid.SampledFrom([]string{";", "; "}).Draw(t, "separator"))
		x := &Exchange{Query: strings.Join(pairs, "&"), Header: map[string][]string{"Cookie": {cookies}}}
		arg, cookie := VariableNamed("arg_"+name), VariableNamed("cookie_"+name)
		if got, _ := url.QueryUnescape(captured(arg.Format(), x.Query)); got != arg.Value(x) {
			t.Errorf("%s finds %q in %q, want %q", arg.Format(), got, x.Query, arg.Value(x))
		}
		if got := captured(cookie.Format(), cookies); got != cookie.Value(x) {
			t.Errorf("%s finds %q in %q, want %q", cookie.Format(), got, cookies, cookie.Value(x))
		}
	})
}

// FuzzArguments checks that no argument is hidden that net/url finds.
func FuzzArguments(f *testing.F) {
	for _, seed := range []string{"a=1&a=2", "a=%zz&b=+", "a;b=1&&=c", "%61=%0d%0a"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, query string) {
		got := url.Values{}
		for name, value := range Arguments(query) {
			got.Add(name, value)
		}
		want, _ := url.ParseQuery(query) // it returns the arguments that are well-formed
		for name, values := range want {
			for _, value := range values {
				if name != "" && !slices.Contains(got[name], value) {
					t.Errorf("%q: %v lacks %s=%s", query, got, name, value)
				}
			}
		}
	})
}

// FuzzCookies checks that cookies survive being written back.
func FuzzCookies(f *testing.F) {
	for _, seed := range []string{`a=1; b="2"`, "a ;\tb =; =c", `a="`, `a={"b":1}`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, line string) {
		write := func(line string) string {
			var parts []string
			for name, value := range RawCookies([]string{line}) {
				if _, found := Cookie([]string{line}, name); !found {
					t.Errorf("%q: cookie %q is not found", line, name)
				}
				parts = append(parts, name+"="+value)
			}
			return strings.Join(parts, "; ")
		}
		if once := write(line); write(once) != once {
			t.Errorf("%q becomes %q, then %q", line, once, write(once))
		}
	})
}
