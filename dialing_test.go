package muster_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// ownResolver matches what looks names up without internal/names.
var ownResolver = regexp.MustCompile(`^(` +
	`net\.(Dial\w*|Lookup\w+|Resolve\w+|DefaultResolver)|tls\.Dial\w*|grpc\.(NewClient|Dial|DialContext)|` +
	`http\.(DefaultClient|DefaultTransport|Get|Head|Post|PostForm)|httputil\.NewSingleHostReverseProxy|minio\.DefaultTransport)$`)

// dialField is the field without which a value of the type uses the system's resolver.
var dialField = map[string]string{
	"http.Transport": "DialContext", "http.Client": "Transport", "httputil.ReverseProxy": "Transport", "minio.Options": "Transport",
	"redis.Options": "Dialer", "redis.UniversalOptions": "Dialer", "redis.ClusterOptions": "Dialer", "redis.FailoverOptions": "Dialer",
}

// ownLookups returns the places in a Go file that bypass internal/names, except on lines with a vet:allow comment.
func ownLookups(t *testing.T, name, source string) (found []string) {
	t.Helper()
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, name, source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(source, "\n")
	report := func(n ast.Node, what string) {
		if at := fset.Position(n.Pos()); !strings.Contains(lines[at.Line-1], "// vet:allow ") {
			found = append(found, fmt.Sprintf("%s: %s", at, what))
		}
	}
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CallExpr:
			if len(n.Args) == 0 {
				break
			}
			function, first := types.ExprString(n.Fun), types.ExprString(n.Args[0])
			if function == "new" && dialField[first] != "" {
				report(n, first+" without "+dialField[first])
			}
			// Neither the options of a Resolver's dialer nor a Unix socket need a lookup.
			if first == `"unix"` || (strings.HasSuffix(function, ".Dialer") && strings.HasPrefix(first, "net.Dialer{")) {
				return false
			}
		case *ast.SelectorExpr:
			if text := types.ExprString(n); ownResolver.MatchString(text) {
				report(n, text)
			}
		case *ast.CompositeLit:
			if n.Type == nil {
				break
			}
			kind := types.ExprString(n.Type)
			if field := dialField[kind]; field != "" && !slices.ContainsFunc(n.Elts, func(e ast.Expr) bool {
				pair, ok := e.(*ast.KeyValueExpr)
				return ok && types.ExprString(pair.Key) == field
			}) {
				report(n, kind+" without "+field)
			}
		}
		return true
	})
	return found
}

// The controller's module is not in `go list ./...`, so this walks the tree.
func TestNamesAreResolvedInOnePackage(t *testing.T) {
	exempt := []string{"internal/names", "test", "ingress/test", "bench", "examples", "tools"}
	err := filepath.WalkDir(".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." && (strings.HasPrefix(d.Name(), ".") || in(filepath.ToSlash(name), exempt...)):
			return filepath.SkipDir
		case !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") || strings.HasSuffix(name, ".pb.gw.go"):
			return nil
		}
		source, err := os.ReadFile(name)
		for _, place := range ownLookups(t, name, string(source)) {
			t.Errorf("%s bypasses internal/names: use a names.Resolver, or endpoints.Endpoint for gRPC", place)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestOwnLookups(t *testing.T) {
	for code, want := range map[string]int{
		`net.Dial("tcp", a)`:                              1,
		`net.DefaultResolver.LookupHost(ctx, a)`:          1,
		`(&net.Dialer{}).DialContext(ctx, "tcp", a)`:      1,
		`grpc.NewClient(a)`:                               1,
		`use(&http.Client{Timeout: 1})`:                   1,
		`use(&http.Client{Transport: &http.Transport{}})`: 1,
		`use(new(http.Transport))`:                        1,
		`use(&http.Transport{DialContext: r.Dial})`:       0,
		`r.Dialer(net.Dialer{Timeout: 1})`:                0,
		`net.Dial("unix", a)`:                             0,
		`grpc.NewClient(a) // vet:allow in memory`:        0,
	} {
		if got := ownLookups(t, "x.go", "package x\nfunc f() {\n"+code+"\n}"); len(got) != want {
			t.Errorf("%s: found %q, want %d", code, got, want)
		}
	}
}
