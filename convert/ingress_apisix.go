package convert

import (
	"regexp"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/closed"
	"github.com/musterhq/muster/resource"
)

// isAPISIXClass reports whether the files show that APISIX's controller serves an Ingress of a class: by the
// IngressClass or, unless the name is that of another gateway, by the annotations of the class's Ingresses.
func (k *kubernetes) isAPISIXClass(name string, hasNginxAnnotations bool) bool {
	if class := k.class(name); class != nil {
		return strings.Contains(class.name+class.get("spec", "controller").text(), "apisix") || (class.proxyRef() != nil && !hasNginxAnnotations)
	}
	return k.live == nil && k.apisixClasses[name] && !k.annotatedClasses[name] && !isUsualClass(name) && !strings.Contains(name, "nginx")
}

// apisixPath returns the type and text of the path of ingress-nginx that takes the same requests as one of
// APISIX's controller, which gives a path to its router as it is: only a final * makes it a prefix. The type of a
// regular expression is "regex".
func (i ingress) apisixPath(path *value) (kind, text string) {
	kind, text = oneOf(path.get("pathType"), "Prefix", "Exact", "ImplementationSpecific"), pathOf(path)
	start, open := strings.CutSuffix(text, "*")
	switch {
	case kind != "Prefix" && kind != "Exact" && i.flag(false, "use-regex"):
		return "regex", text
	case open:
		return "ImplementationSpecific", start
	case kind == "Prefix", path.get("pathType").invalid(): // the route is closed, and must cover what was meant
		return "Prefix", text
	}
	return "Exact", text
}

// matchAPISIXPath is matchPath for APISIX's controller. That leaves the order at one URI to chance; here Exact
// comes before Prefix, and longer regular expressions before shorter ones and the path /.
func (k *kubernetes) matchAPISIXPath(i ingress, r *kubeRoute, path *value) {
	switch kind, text := i.apisixPath(path); kind {
	case "Exact":
		r.Uris, r.Priority = []string{literalURI(text)}, proto.Int32(exactPriority)
	case "Prefix":
		r.Uris = []string{literalURI(text), literalURI(strings.TrimSuffix(text, "/")) + "/*"}
		if text == "/" {
			r.Uris = []string{"/*", "/"}
		}
	case "regex": // it may match anywhere in the path
		regex, valid := plainRegex(text)
		if !valid {
			regex = regexp.QuoteMeta(strings.TrimSuffix(closed.Prefix(text), "*"))
			k.closeRoute(r.Route, "its path must be an RE2 regular expression with anchors only at its ends", path)
		}
		if strings.HasPrefix(text, "^") {
			regex = "^" + regex
		}
		setPriority(r.Route, int64(len(text)))
		if strings.Trim(regex, "^/") != "" {
			r.require("uri", "~~", regex)
		}
	default:
		r.Uris = []string{literalURI(text) + "*"}
	}
}

// rewriteAsAPISIX adds APISIX's annotations for the path to the configuration of proxy-rewrite, and reports
// whether they take the place of ingress-nginx's rewrite-target.
func (k *kubernetes) rewriteAsAPISIX(i ingress, r *kubeRoute, rewrite map[string]any) bool {
	from, regex, template := i.note("rewrite-target"), i.note("rewrite-target-regex"), i.note("rewrite-target-regex-template")
	var field string
	var change any
	switch {
	case from != nil && !i.apisix, from == nil && regex == nil && template == nil:
		return false
	case from != nil:
		field, change = "uri", strings.TrimSpace(from.text())
	case regex == nil || template == nil:
		k.closeRoute(r.Route, "rewrite-target-regex and rewrite-target-regex-template need each other", r.from)
		return true
	default:
		from, field, change = regex, "regex_uri", []string{regex.text(), template.text()}
	}
	if k.accepts("proxy-rewrite", map[string]any{field: change}) {
		rewrite[field] = change
	} else {
		k.closeRoute(r.Route, "proxy-rewrite does not support this "+field, from)
	}
	return true
}

// apisixAnnotations converts the annotations that only APISIX's controller has, and that hold for all paths.
func (k *kubernetes) apisixAnnotations(i ingress, to plugins) {
	if key := i.note("csrf-key"); i.flag(false, "enable-csrf") {
		k.add(to, resource.WhereService, "csrf", given(map[string]any{"key": key.text()}), i.note("enable-csrf"))
	}
	allowed, blocked := i.note("http-allow-methods"), i.note("http-block-methods")
	from, refused := blocked, []any{"request_method", "in", splitList(strings.ToUpper(blocked.text()))}
	if allowed != nil { // APISIX's controller then ignores the other list
		from, refused = allowed, []any{"request_method", "!", "in", splitList(strings.ToUpper(allowed.text()))}
	}
	if from != nil {
		k.add(to, resource.WhereService, "fault-injection", map[string]any{"abort": map[string]any{"http_status": 405.0, "vars": []any{[]any{refused}}}}, from)
	}
	if from := i.note("enable-response-rewrite"); i.flag(false, "enable-response-rewrite") && to["response-rewrite"] != nil {
		k.left(from, "is skipped: another annotation changes the response", "")
	} else if i.flag(false, "enable-response-rewrite") {
		k.add(to, resource.WhereService, "response-rewrite", i.responseRewrite(), from)
	}
}

func (i ingress) responseRewrite() map[string]any {
	config := given(map[string]any{"body": i.note("response-rewrite-body").text()})
	if status := i.note("response-rewrite-status-code").number(0); status != 0 {
		config["status_code"] = status
	}
	if i.flag(false, "response-rewrite-body-base64") {
		config["body_base64"] = true
	}
	headers := given(map[string]any{"add": i.note("response-rewrite-add-header").texts(), "remove": i.note("response-rewrite-remove-header").texts()})
	set, lines := map[string]any{}, i.note("response-rewrite-set-header")
	for _, line := range lines.texts() {
		if name, text, found := strings.Cut(line, ":"); found {
			set[name], headers["set"] = strings.TrimSpace(text), set
		} else {
			lines.expect("a list of NAME:VALUE")
		}
	}
	if len(headers) > 0 {
		config["headers"] = headers
	}
	return config
}

// backendNamespace returns that of an Ingress's Services. In a cluster svc-namespace cannot change it.
func (k *kubernetes) backendNamespace(i ingress) string {
	if v := i.annotations.peek(apisixDomain + "/svc-namespace"); v != nil && !v.empty() && (k.live == nil || v.content() == i.namespace) {
		return v.text()
	}
	return i.namespace
}
