package random

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
)

// Placeholders lists all that configurations use.
const Placeholders = "$a $b $c $collector $idp $policy"

// secret is that of every credential that has one.
const secret = "0123456789abcdef0123456789abcdef"

// writer writes one configuration.
type writer struct {
	strings.Builder
	r       *rand.Rand
	plugins []string
	deck    []string // plugins that no route has had yet
}

// Config returns a configuration with routes that compete for requests, and with some of the given
// plugins on every kind of object. Muster may refuse parts of it.
func Config(r *rand.Rand, plugins []string) string {
	w := &writer{r: r, plugins: plugins}
	w.WriteString("# drains: listeners normalize the path, as APISIX does before it chooses a route\nsettings: {keep_escaped_slashes: false}\n")
	w.WriteString("plugin_metadata: {opentelemetry: {collector: {address: \"127.0.0.1:$collector\"}}}\n")
	anywhere := func(g generator) bool { return !g.routesOnly }
	w.block("global_rules", w.some(2, anywhere))
	w.WriteString("plugin_configs:\n- id: common\n")
	w.block("  plugins", w.some(1, anywhere))
	w.consumers()
	w.WriteString("services:\n")
	for _, backend := range []string{"a", "b", "c"} {
		fmt.Fprintf(w, "- name: %s-%%N\n  upstream: {nodes: {\"127.0.0.1:$%[1]s\": 1}}\n", backend)
		w.field("  hosts", "", "[api.example.com]", `["*.example.com"]`, "[api.example.com, other.test]")
		w.block("  plugins", w.some(2, anywhere))
		w.WriteString("  routes:\n")
		for i := range 4 {
			w.route(fmt.Sprint(backend, i))
		}
	}
	return strings.ReplaceAll(w.String(), "%N", fmt.Sprintf("%04d", r.IntN(10000)))
}

func (w *writer) consumers() {
	ofConsumers := func(g generator) bool { return g.ofConsumers }
	w.WriteString("consumer_groups:\n")
	for _, id := range []string{"gold", "silver"} {
		fmt.Fprintf(w, "- id: %s\n", id)
		w.block("  plugins", w.some(3, ofConsumers))
	}
	w.WriteString("consumers:\n")
	for _, name := range []string{"ann", "bob", "guest"} {
		fmt.Fprintf(w, "- username: %s\n", name)
		w.field("  group_id", "", "gold", "silver")
		lines := w.some(3, ofConsumers)
		if name != "guest" {
			lines = append(lines, Credentials(name))
		}
		w.block("  plugins", lines)
	}
}

// Credentials returns the plugins by which requests identify the consumer ann or bob, as the entries of a mapping.
func Credentials(username string) string {
	return fmt.Sprintf("key-auth: {key: %[1]s-key}, basic-auth: {username: %[1]s, password: pass}, "+
		"jwt-auth: {key: %[1]s, secret: %[2]s}, hmac-auth: {key_id: %[1]s, secret_key: %[2]s}", username, secret)
}

func (w *writer) route(name string) {
	// Priorities differ, and a route with its own host has the highest, because a winner that lacks a guard is otherwise refused.
	priority := w.r.IntN(3)*1_000_000 + w.Len()
	fmt.Fprintf(w, "  - name: %s-%%N\n", name)
	w.field("    uris", "[/*]", "[/v1/*]", "[/v1/users]", "[/v1/users/*]", "[/v1/users/:id]", "[/v1/*/orders]", "[/v1, /v1/users/7]", "[/]")
	hostless := w.Len()
	w.field("    hosts", "", "", "", "", "", "[www.example.com]")
	if w.Len() > hostless {
		priority += 3_000_000
	}
	fmt.Fprintf(w, "    priority: %d\n", priority)
	w.field("    methods", "", "", "", "[GET]", "[POST, PUT]", "[GET, OPTIONS]")
	w.field("    remote_addrs", "", "", "", "", "", "", "", "[127.9.0.0/16]")
	w.field("    vars", "", "", "", "", "", "", `[[http_x_env, ==, prod]]`, `[[arg_page, "~~", "^[0-9]+$"]]`, `[[http_x_env, "!", ==, prod]]`,
		`[[cookie_beta, in, ["1", "2"]]]`, `[[OR, [http_x_env, ==, test], [arg_page, ">", 2]]]`, `[[uri, "~=", /v1/users]]`)
	w.field("    plugin_config_id", "", "", "", "common")
	var names []string
	for range w.r.IntN(4) {
		if len(w.deck) == 0 {
			w.deck = shuffled(w.r, w.plugins)
		}
		names, w.deck = append(names, w.deck[0]), w.deck[1:]
	}
	w.block("    plugins", w.configure(names, func(generator) bool { return true }))
}

// field writes one of the values. "" leaves the field out.
func (w *writer) field(name string, values ...string) {
	if value := oneOf(w.r, values); value != "" {
		fmt.Fprintf(w, "%s: %s\n", name, value)
	}
}

// block writes a mapping that stays valid without any of its lines.
func (w *writer) block(name string, lines []string) {
	fmt.Fprintf(w, "%s: {\n", name)
	for _, line := range lines {
		fmt.Fprintf(w, "      %s,\n", line)
	}
	w.WriteString("      }\n")
}

// some returns, one time in n, the line of a plugin that fits, and maybe that of another.
func (w *writer) some(n int, fits func(generator) bool) []string {
	names := slices.DeleteFunc(slices.Clone(w.plugins), func(name string) bool { return !fits(generators[name]) })
	if len(names) == 0 || w.r.IntN(n) != 0 {
		return nil
	}
	return w.configure([]string{oneOf(w.r, names)}, fits)
}

// configure returns a line for each plugin, and for some that they interact with.
func (w *writer) configure(names []string, fits func(generator) bool) []string {
	for _, name := range names {
		if with := generators[name].with; with != nil && w.r.IntN(3) != 0 {
			if other := oneOf(w.r, with); fits(generators[other]) && slices.Contains(w.plugins, other) {
				names = append(names, other)
			}
		}
	}
	slices.Sort(names)
	var lines []string
	for _, name := range slices.Compact(names) {
		config := oneOf(w.r, generators[name].configs)
		if w.r.IntN(8) == 0 {
			meta := oneOf(w.r, []string{`{disable: true}`, `{filter: [[arg_page, "~=", "2"]]}`, `{filter: [[http_x_env, ==, prod]]}`})
			config = "{_meta: " + meta + ", " + config[1:]
		}
		lines = append(lines, name+": "+config)
	}
	return lines
}

// Without returns a configuration without the lines with these numbers, which begin at 1.
func Without(config string, numbers []int) string {
	var kept strings.Builder
	for i, line := range strings.SplitAfter(config, "\n") {
		if !slices.Contains(numbers, i+1) {
			kept.WriteString(line)
		}
	}
	return kept.String()
}

// WithoutPlugin returns a configuration in which nothing has a plugin. Credentials stay.
func WithoutPlugin(config, plugin string) string {
	return regexp.MustCompile(`(?m)^      `+plugin+`: .*\n`).ReplaceAllStringFunc(config, func(line string) string {
		if strings.Contains(line, secret) {
			return line
		}
		return ""
	})
}

func oneOf[T any](r *rand.Rand, all []T) T { return all[r.IntN(len(all))] }

func shuffled[T any](r *rand.Rand, all []T) []T {
	all = slices.Clone(all)
	r.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}
