package convert

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// File is a text and the name under which problems show it.
type File struct {
	Name string
	Data []byte
}

// Result is what became of the files.
type Result struct {
	// Resources are in canonical form, parents first.
	Resources []*musterv1.Resource
	// Problems say what was not carried over, in the order of the texts.
	Problems resource.Problems
	// Places say which part of the files each object comes from, as problems without a
	// message.
	Places map[resource.Key]resource.Problem
	// Guards are for the caller of [Cluster.Objects] to put on the routes of all namespaces.
	Guards []Guard
	// Unverified are server names whose clients cannot be verified. That caller closes their routes.
	Unverified []string
	// Warnings of [Cluster.Objects] name differences that leave an object valid. [Files] has them among Problems.
	Warnings resource.Problems

	// outcomes has the objects that are not exact, those that were left out included.
	outcomes map[resource.Key]*Outcome
}

// format is a kind of configuration that this package reads.
type format struct {
	name string
	// is recognises a document.
	is func(document *value) bool
	// read gets the documents of all files, since objects in one may name those in others.
	read func(c *converter, documents []*value)
}

func formats() []format {
	return []format{
		{"kong", isKong, readKong},
		{"kubernetes", isKubernetes, readKubernetes},
		{"openapi", isOpenAPI, readOpenAPI},
	}
}

// Formats returns the names of the formats.
func Formats() []string {
	var names []string
	for _, f := range formats() {
		names = append(names, f.name)
	}
	return names
}

// Options say how texts are read.
type Options struct {
	// From names the format of all documents; without it each is recognised by itself.
	From string
	// Plugins are those that objects may have.
	Plugins resource.PluginSet
	// Env finds environment variables, as in resource.Decoder. In Kong's files, a whole value can also be $NAME.
	Env func(name string) (value string, found bool)
	// OldKong gives the fields that Kong's files omit the defaults of Kong before 3.14: routes also take plain HTTP, upstreams get
	// credentials, and no certificate is verified.
	OldKong bool
}

// Files converts texts.
func Files(files []File, o Options) (*Result, error) {
	all := formats()
	forced := slices.IndexFunc(all, func(f format) bool { return f.name == o.From })
	if o.From != "" && forced < 0 {
		return nil, fmt.Errorf("unknown format %q; supported formats are %s", o.From, strings.Join(Formats(), ", "))
	}
	c := newConverter(o.Plugins)
	c.notesWarnings, c.oldKong = true, o.OldKong
	var decoder resource.Decoder
	if o.Env != nil {
		c.env = &environment{find: o.Env, given: map[string]bool{}}
		decoder.Env = c.env.lookUp
	}
	documents := make([][]*value, len(all))
	var unknown []*value
	texts := map[string][]byte{}
	for _, file := range files {
		read, problems := decoder.Documents(file.Name, file.Data)
		if texts[file.Name] = file.Data; len(problems) > 0 && len(read) == 0 && foreignFormat(file.Data) != "" {
			problems[0].Hint = "this looks like " + foreignFormat(file.Data) + ", which is not converted"
		}
		c.problems = append(c.problems, problems...)
		for _, d := range read {
			document := newValue(file.Name, "", d)
			at := forced
			if at < 0 {
				at = slices.IndexFunc(all, func(f format) bool { return f.is(document) })
			}
			if at < 0 {
				unknown = append(unknown, document)
				continue
			}
			documents[at] = append(documents[at], document)
		}
	}
	for _, document := range unknown {
		if at := slices.Index(Formats(), "kong"); len(documents[at]) > 0 && continuesKong(document) {
			documents[at] = append(documents[at], document)
			continue
		}
		message, hint := "this is not in any of the formats "+strings.Join(Formats(), ", "), unknownHint(document)
		if name := foreignFormat(texts[document.file]); name != "" {
			message, hint = message+": it looks like "+name, "write its routes as a muster file"
		}
		c.apart(document)
		c.left(document, message, hint)
	}
	c.withOpenAPI = len(documents[slices.Index(Formats(), "openapi")]) > 0
	for i, f := range all {
		if len(documents[i]) == 0 {
			continue
		}
		f.read(c, documents[i])
		c.reportUnread(documents[i])
	}
	untie(c.resources, func(r *musterv1.Route) string { return c.ranks[r] })
	return c.result(), nil
}

var (
	nginxBlock     = regexp.MustCompile(`(?m)^\s*(?:http|server|events|upstream\s+\S+|location\s+[^{\n]+?)\s*\{`)
	traefikSection = regexp.MustCompile(`(?m)^(?:(?:http|tcp):\s*$(?s:.*?)^\s+(?:routers|middlewares):|entryPoints:|\s*\[(?:(?:http|tcp)\.(?:routers|middlewares|services)|entryPoints)\b)`)
)

// foreignFormat names the configuration of a proxy that this package does not read, "" for any other text.
func foreignFormat(data []byte) string {
	const enough = 16 << 10
	switch start := data[:min(len(data), enough)]; {
	case nginxBlock.Match(start):
		return "a configuration of nginx"
	case traefikSection.Match(start):
		return "a configuration of Traefik"
	}
	return ""
}

func unknownHint(document *value) string {
	for _, section := range []string{"services", "routes", "upstreams", "consumers"} {
		if document.has(section) {
			return "muster apply reads muster, adc and APISIX files directly; use --from to specify another format"
		}
	}
	return "use --from to specify the format"
}
