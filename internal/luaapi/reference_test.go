package luaapi

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"text/template"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/lua"
)

const referencePage = "../../docs/reference/lua.md"

func codeList[T ~string](names []T) string {
	var quoted []string
	for _, name := range names {
		quoted = append(quoted, "`"+string(name)+"`")
	}
	return strings.Join(quoted, ", ")
}

type librarySection struct {
	Name string
	Rows []string
}

func librarySections() (sections []librarySection) {
	for _, m := range testAPI().members() {
		library, _ := splitName(m.path())
		usage, phases := "`"+strings.TrimLeft(m.usage[len(library):], ".")+"`", codeList(m.phases)
		if all, is := m.value.(constants); is {
			usage = codeList(slices.Sorted(maps.Keys(all)))
		}
		if slices.Equal(m.phases, inRequest) {
			phases = "Request"
		}
		if library == "" {
			library = "Globals"
		}
		if len(sections) == 0 || sections[len(sections)-1].Name != library {
			sections = append(sections, librarySection{Name: library})
		}
		last := &sections[len(sections)-1]
		last.Rows = append(last.Rows, usage+" | "+phases+" | "+m.text)
	}
	return sections
}

// listedVariables returns the variables in the reference.
func listedVariables() []string {
	variables := []string{"content_length", "content_type", "upstream_uri"}
	for _, v := range catalog.Variables() {
		if isVariable(v.String()) {
			variables = append(variables, v.String())
		}
	}
	slices.Sort(variables)
	return variables
}

func TestReference_IsCurrent(t *testing.T) {
	var page strings.Builder
	err := template.Must(template.ParseFiles("testdata/reference.tmpl")).Execute(&page, map[string]any{
		"Libraries": librarySections(), "Variables": codeList(listedVariables()), "Trusted": codeList(trustedHeaders), "Framing": codeList(framingHeaders),
		"CtxVariables": codeList(ctxVariables), "CtxMissing": codeList(ctxMissing), "CtxResults": codeList(slices.DeleteFunc(slices.Clone(ctxResults), func(name string) bool { return name == claimsField })),
		"Consumer": codeList(recordFields["ctx.consumer"]), "Route": codeList(recordFields["ctx.matched_route.value"]),
		"Limits": []string{
			fmt.Sprintf("A source | %d KiB", lua.MaxSource>>10),
			fmt.Sprintf("Checking a source or a configuration | %d steps and %d MiB. A step is about one operation of Lua.", LoadSteps, LoadBytes>>20),
			fmt.Sprintf("A call | %d million steps, %d MiB allocated, and 200 nested calls. A request body above 1 MiB adds 8 steps and 8 bytes for each of its bytes.",
				RequestSteps/1_000_000, RequestBytes>>20),
			"What a request's code keeps between calls | As much as a call can allocate",
			fmt.Sprintf("What `body_filter` writes | 16 times what it gets, but at most 1 MiB more for each read from the upstream; and %d MiB beyond that", RequestBytes>>20),
			"The code of all requests | 256 MiB for a data plane, or half of [its memory](../operate/agent-plugins.md#request-bodies) if that is less, but at least 64 MiB. The code of one route gets three quarters.",
			"A request body that code reads or sets | 1 MiB, or [the route's limit](../operate/agent-plugins.md#request-bodies). If the code runs out of memory for a larger one, the client gets 413.",
			"Calls of `resty.http` in a request | 10, with 8 MiB each and 60 s in all",
			fmt.Sprintf("The body of an answer | %d MiB", maxAnswer>>20),
			fmt.Sprintf("The headers of a message, after code sets one | %d lines and %d KiB", maxHeaderLines, maxHeaderBytes>>10),
			fmt.Sprintf("A path or query that code sets | %d KiB", maxPath>>10),
			fmt.Sprintf("A schema | %d KiB as JSON", maxSchema>>10),
			fmt.Sprintf("A regular expression | %d bytes, and about %d instructions", maxPattern, maxRegexSize),
			fmt.Sprintf("Compiled patterns and schemas that a program keeps | %d patterns of up to %d instructions, and %d schemas", cachedRegexes, maxCachedRegex, cachedSchemas),
			fmt.Sprintf("A log message | Is cut after %d bytes", maxMessage),
			fmt.Sprintf("`ngx.shared` | %d MiB for a data plane, %d MiB for a value, and 255 bytes for the name of a dictionary", maxShared>>20, maxSharedValue>>20),
		},
	})
	if err == nil && *rewrite {
		err = os.WriteFile(referencePage, []byte(page.String()), 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	if current, _ := os.ReadFile(referencePage); string(current) != page.String() {
		t.Error("docs/reference/lua.md is out of date: run make generate")
	}
}
