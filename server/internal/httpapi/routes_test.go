package httpapi

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/musterhq/muster/server/auth"
)

func TestRoutes_CoverTheAdminPort(t *testing.T) {
	routed := map[string]bool{}
	writes := regexp.MustCompile(`\.(Create|Update|Delete|Set|Commit|Rollback|Forget|Remove|Revoke|Rotate|Retire|Restore|Readmit|Join|Transfer|Sign)`)
	for _, rt := range routes {
		routed[rt.method] = true
		switch {
		case !auth.Known(rt.fullMethod()):
			t.Errorf("%s is no method of the admin port", rt.method)
		case rt.descriptor().IsStreamingClient():
			t.Errorf("%s streams requests, so it belongs in grpcOnly", rt.method)
		case rt.verb == http.MethodGet && (writes.MatchString(rt.method) || rt.body != ""):
			t.Errorf("%s must not have the verb GET", rt.method)
		}
		for _, name := range rt.pathParameters() {
			req := typeOf(rt.descriptor().Input()).New()
			if err := setField(req, fieldOfPath(req.Descriptor(), name), "1"); err != nil {
				t.Errorf("%s: %v", rt.path, err)
			}
		}
	}
	protoregistry.GlobalFiles.RangeFilesByPackage("muster.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for j := range methods.Len() {
				rt := route{method: strings.TrimPrefix(string(methods.Get(j).FullName()), "muster.v1.")}
				if auth.Known(rt.fullMethod()) && routed[rt.method] == (grpcOnly[rt.method] != "") {
					t.Errorf("%s needs a line in either routes or grpcOnly", rt.method)
				}
			}
		}
		return true
	})
}

func TestOpenAPI_IsValidAndMerges(t *testing.T) {
	const extra = `
tags: [{name: Other}]
paths:
  /other:
    get: {responses: {"200": {$ref: "#/components/responses/Other"}}}
components:
  responses:
    Other: {description: other}
`
	get := func(extra string) *httptest.ResponseRecorder {
		w := httptest.NewRecorder()
		OpenAPI([]byte(extra)).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/openapi.yaml", nil))
		return w
	}
	doc, err := openapi3.NewLoader().LoadFromData(get(extra).Body.Bytes())
	if err == nil {
		err = doc.Validate(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	if doc.Paths.Value("/other") == nil || doc.Tags.Get("Other") == nil {
		t.Error("the extra document is missing")
	}
	for _, rt := range routes {
		if op := doc.Paths.Value(rt.path).GetOperation(rt.verb); op == nil || op.Description == "" {
			t.Errorf("%s %s is missing, or its method has no comment", rt.verb, rt.path)
		}
	}
	if got := doc.Components.Schemas["CommitRequest"].Value.Properties["dry_run"].Value; !got.Type.Is("boolean") || !strings.Contains(got.Description, "commit nothing") {
		t.Errorf("dry_run: %+v", got)
	}
	if w := get("components: {schemas: {Route: {type: string}}}"); w.Code != http.StatusInternalServerError || !strings.Contains(w.Body.String(), "Route is defined twice") {
		t.Errorf("a clash of names: %d %s", w.Code, w.Body)
	}
}
