package muster_test

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

const (
	module     = "github.com/musterhq/muster"
	maxLines   = 800
	protoPath  = "proto/muster/v1"
	controlAPI = "github.com/envoyproxy/go-control-plane/envoy"
)

// listedPackage is what `go list -json` says of a package of this module.
type listedPackage struct {
	ImportPath   string
	Name         string
	Doc          string
	Dir          string
	GoFiles      []string
	Imports      []string
	TestImports  []string
	XTestImports []string
}

// relPath is the package's path below the module.
func (p listedPackage) relPath() string {
	return strings.TrimPrefix(strings.TrimPrefix(p.ImportPath, module), "/")
}

// in reports whether a path below the module lies in one of the directories.
func in(pkg string, dirs ...string) bool {
	return slices.ContainsFunc(dirs, func(r string) bool {
		return pkg == r || strings.HasPrefix(pkg, r+"/")
	})
}

// goList takes a second, so all tests share its output.
var goList = sync.OnceValues(func() ([]byte, error) {
	cmd := exec.Command("go", "list", "-json=ImportPath,Name,Doc,Dir,GoFiles,Imports,TestImports,XTestImports", "./...")
	cmd.Stderr = os.Stderr
	return cmd.Output()
})

func packages(t *testing.T) []listedPackage {
	t.Helper()
	out, err := goList()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	var all []listedPackage
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p listedPackage
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatalf("go list: %v", err)
		}
		all = append(all, p)
	}
	if len(all) == 0 {
		t.Fatal("go list named no package")
	}
	return all
}

// base is the bottom layer. Every other package may import it, and it imports only itself.
var base = []string{"proto", "wire", "resource", "internal"}

// mayImport lists what each directory may import besides itself and [base]. The longest match takes precedence.
var mayImport = map[string][]string{
	"": nil, "proto": nil, "wire": nil, "resource": nil, "internal": nil,
	"client": nil, "convert": nil, "extension": nil, "join": nil, "manifest": nil,

	"raftstore":         {"join/revoked"},
	"dataplane":         {"join", "manifest"},
	"dataplane/gateway": {"dataplane", "extension"},
	"server":            {"raftstore", "dataplane", "join", "manifest", "extension/limits/lease"},
	"server/compile":    {"raftstore/state", "extension/settings", "server/internal/weight", "server/internal/reduced"},
	"server/ops":        {"server/fleet"},
	"relay": {
		"server/compile", "server/upgrade", "server/snapshot", "server/xds", "server/fleet", "server/auth", "server/relayapi", "server/ops", "server/xdsport",
		"dataplane", "join", "manifest", "extension/limits/lease",
	},
	"cmd":      {"relay", "server", "raftstore", "dataplane", "join", "manifest", "extension", "client", "convert"},
	"test":     {"cmd", "relay", "server", "raftstore", "dataplane", "join", "manifest", "client"},
	"examples": {"client", "dataplane"},
}

func ruleFor(pkg string) (string, []string, bool) {
	for r := pkg; ; r = path.Dir(r) {
		if r == "." {
			r = ""
		}
		if allowed, ok := mayImport[r]; ok && (r != "" || pkg == "") {
			return r, allowed, true
		}
		if r == "" {
			return "", nil, false
		}
	}
}

func TestImportsPointOneWay(t *testing.T) {
	for _, p := range packages(t) {
		pkg := p.relPath()
		rule, allowed, ok := ruleFor(pkg)
		if !ok {
			t.Errorf("%s is not on the map: add its directory to mayImport and to docs/architecture.md", pkg)
			continue
		}
		for _, imp := range p.Imports {
			if imp != module && !strings.HasPrefix(imp, module+"/") {
				continue
			}
			target := strings.TrimPrefix(strings.TrimPrefix(imp, module), "/")
			if in(pkg, "test/e2e/internal/model", "proto", "wire") {
				t.Errorf("%s imports %s; it must be independent of the rest of the module", pkg, target)
			}
			if in(pkg, purePackages...) && !in(target, purePackages...) && target != protoPath {
				t.Errorf("%s is pure and imports %s, which is not", pkg, target)
			}
			if !in(target, rule) && !in(target, base...) && !in(target, allowed...) {
				t.Errorf("%s imports %s; %s may import only %v", pkg, target, rule, slices.Concat(base, allowed))
			}
		}
	}
}

func TestTestsDoNotImportAgainstTheDirection(t *testing.T) {
	for _, p := range packages(t) {
		if !in(p.relPath(), "dataplane") {
			continue
		}
		for _, imp := range append(p.TestImports, p.XTestImports...) {
			target := strings.TrimPrefix(imp, module+"/")
			if in(target, "server", "cmd") {
				t.Errorf("the tests of %s import %s; dataplane knows no server", p.relPath(), target)
			}
		}
	}
}

func TestPropertyTestsHaveAFixedSeed(t *testing.T) {
	for _, p := range packages(t) {
		imports := slices.Concat([]string{p.ImportPath}, p.TestImports, p.XTestImports)
		if slices.Contains(imports, "pgregory.net/rapid") && !slices.Contains(imports, module+"/internal/testseed") {
			t.Errorf("the tests of %s use rapid with a random seed; call testseed.SetRapid in TestMain", p.relPath())
		}
	}
}

// The controller's module is not in `go list ./...`, so its files are parsed.
func TestIngressImportsNeitherTheCommandLineNorTheAdminServer(t *testing.T) {
	files, err := filepath.Glob("ingress/*/*.go")
	if err != nil {
		t.Fatal(err)
	}
	program, err := filepath.Glob("ingress/cmd/*/*.go")
	if err != nil || len(program) == 0 {
		t.Fatalf("no files of muster-ingress: %v", err)
	}
	for _, name := range append(files, program...) {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ImportsOnly)
		if err != nil {
			t.Fatal(err)
		}
		for _, imp := range file.Imports {
			target := strings.TrimPrefix(strings.Trim(imp.Path.Value, `"`), module+"/")
			if target == "server" || in(target, "server/admin", "cmd") && target != "cmd/muster/login" {
				t.Errorf("%s imports %s; the controller uses package client", name, target)
			}
		}
	}
}

// purePackages have no I/O, clock or transport: input in, output out.
var purePackages = []string{"wire", "internal/node", "internal/manual", "internal/routing", "internal/routeindex", "internal/catalog", "internal/certificate", "internal/claim", "server/internal/rollback", "server/internal/reduced", "internal/closed", "internal/display", "internal/discovery", "internal/assignment", "internal/probesocket", "server/internal/doctor", "internal/promote", "cmd/muster/internal/fanout", "cmd/muster/internal/groupfile", "server/internal/rollout", "server/internal/impact", "server/internal/ownership", "internal/owner", "internal/steering", "internal/guard", "internal/traffic/counts", "internal/expiry", "internal/expr", "internal/rotation", "internal/release", "internal/lua", "internal/luaapi", "server/internal/listing", "server/internal/health", "internal/jwtauth", "internal/openid", "internal/overlap", "internal/pace", "internal/plan", "internal/quorum", "internal/precedence", "internal/pluginconfig", "internal/protowalk", "internal/radix", "server/internal/weight", "join/revoked", "manifest", "resource", "convert", "extension/settings", "raftstore/state", "server/compile", "server/upgrade", "server/snapshot", "server/xds/session", "internal/loader", "internal/codeconfig"}

func TestPurePackagesImportNoTransportRaftOrStore(t *testing.T) {
	banned := []string{
		"google.golang.org/grpc", "github.com/hashicorp/raft", "go.etcd.io/bbolt",
		"net/http", "os", "os/exec", "log/slog",
	}
	for _, p := range packages(t) {
		if !in(p.relPath(), purePackages...) {
			continue
		}
		if p.relPath() == "server/xds/session" && slices.Contains(p.Imports, "sync") {
			t.Errorf("%s has a lock; its callers use a session from one goroutine at a time", p.relPath())
		}
		for _, imp := range p.Imports {
			// A status code is a value, not a transport.
			if imp == "google.golang.org/grpc/codes" || imp == "google.golang.org/grpc/status" {
				continue
			}
			for _, b := range banned {
				std := !strings.Contains(b, ".")
				if imp == b || !std && strings.HasPrefix(imp, b+"/") {
					t.Errorf("%s is pure and imports %s", p.relPath(), imp)
				}
			}
		}
	}
}

// impure holds, by package, the functions that look at or change the world.
var impure = map[string][]string{
	"time": {"Now", "Since", "Until", "After", "AfterFunc", "NewTimer", "NewTicker", "Tick", "Sleep"},
	"net":  {"Dial", "DialTimeout", "Listen", "ListenPacket", "LookupHost", "LookupIP", "LookupAddr", "ResolveTCPAddr", "Interfaces"},
}

func TestPurePackagesReadNoClockAndStartNoGoroutine(t *testing.T) {
	for _, p := range packages(t) {
		if !in(p.relPath(), purePackages...) {
			continue
		}
		for _, name := range p.GoFiles {
			fset := token.NewFileSet()
			file, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(file, func(n ast.Node) bool {
				switch n := n.(type) {
				case *ast.GoStmt:
					t.Errorf("%s: a pure package starts a goroutine", fset.Position(n.Pos()))
				case *ast.SelectorExpr:
					if id, ok := n.X.(*ast.Ident); ok && slices.Contains(impure[id.Name], n.Sel.Name) {
						t.Errorf("%s: a pure package uses %s.%s", fset.Position(n.Pos()), id.Name, n.Sel.Name)
					}
				}
				return true
			})
		}
	}
}

func TestOnlyMessagesOfGoControlPlaneAreUsed(t *testing.T) {
	for _, p := range packages(t) {
		for _, imp := range p.Imports {
			if strings.HasPrefix(imp, "github.com/envoyproxy/go-control-plane") &&
				imp != controlAPI && !strings.HasPrefix(imp, controlAPI+"/") {
				t.Errorf("%s imports %s; only the messages below %s are used", p.relPath(), imp, controlAPI)
			}
		}
	}
}

func TestPackagesSayWhatTheyAre(t *testing.T) {
	for _, p := range packages(t) {
		if slices.Contains([]string{"util", "utils", "common", "helpers", "helper", "misc"}, path.Base(p.ImportPath)) {
			t.Errorf("%s: name the package after what is in it", p.relPath())
		}
		switch {
		case len(p.GoFiles) == 0 || p.relPath() == protoPath:
		case p.Name == "main":
			if p.Doc == "" {
				t.Errorf("the command %s has no package comment", p.relPath())
			}
		case !slices.Contains(p.GoFiles, "doc.go"):
			t.Errorf("%s has no doc.go", p.relPath())
		}
	}
}

func TestMapNamesEverySharedPackage(t *testing.T) {
	page, err := os.ReadFile("docs/architecture.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range packages(t) {
		if dir, name := path.Split(p.relPath()); dir == "internal/" && !bytes.Contains(page, []byte("`"+name+"`")) {
			t.Errorf("docs/architecture.md does not list %s among the shared packages", p.relPath())
		}
	}
}

func TestFilesStaySmallEnoughToRead(t *testing.T) {
	err := filepath.WalkDir(".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if name != "." && strings.HasPrefix(d.Name(), ".") {
				return filepath.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, ".pb.go") {
			return nil
		}
		if n, err := countLines(name); err != nil {
			return err
		} else if n > maxLines {
			t.Errorf("%s has %d lines; the limit is %d", name, n, maxLines)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func countLines(name string) (int, error) {
	f, err := os.Open(name)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	n := 0
	lines := bufio.NewScanner(f)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		n++
	}
	return n, lines.Err()
}
