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

// room is the package's path below the module.
func (p listedPackage) room() string {
	return strings.TrimPrefix(strings.TrimPrefix(p.ImportPath, module), "/")
}

// in reports whether a path below the module lies in one of the rooms.
func in(room string, rooms ...string) bool {
	return slices.ContainsFunc(rooms, func(r string) bool {
		return room == r || strings.HasPrefix(room, r+"/")
	})
}

func packages(t *testing.T) []listedPackage {
	t.Helper()
	cmd := exec.Command("go", "list", "-json=ImportPath,Name,Doc,Dir,GoFiles,Imports,TestImports,XTestImports", "./...")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, &stderr)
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

// mayImport says, for the rooms of the map, which other rooms each may import.
// The longest matching room decides; a room is always free to import itself and
// internal/catalog and internal/protowalk, and internal/closed, internal/level and internal/openid if it may import resource.
var mayImport = map[string][]string{
	"":                            nil,
	"proto":                       nil,
	"wire":                        nil,
	"resource":                    {"wire", "proto"},
	"internal/catalog":            {"wire"},
	"internal/closed":             {"resource", "proto"},
	"internal/expr":               {"resource"},
	"internal/level":              {"resource", "proto"},
	"internal/nodehealth":         {"proto"},
	"internal/nodelabel":          {},
	"internal/protowalk":          nil,
	"internal/routing":            {"proto"},
	"internal/overlap":            {"resource", "proto"},
	"internal/openid":             {"proto"},
	"server/internal/discovery":   {"internal/openid"},
	"server/internal/listing":     {"resource", "proto"},
	"internal/protodoc":           {"proto"},
	"server/internal/apisixapi":   {"server/internal/httpapi", "server/compile/plugin", "resource", "proto"},
	"server/internal/httpapi":     {"internal/protodoc", "server/internal/slots", "resource", "proto"},
	"internal/signin":             {"proto"},
	"server/internal/console":     {"server/internal/httpapi", "internal/signin", "server/idp", "proto"},
	"internal/rotation":           {"proto"},
	"convert":                     {"resource", "wire", "proto"},
	"raftstore":                   {"internal/atomicfile", "internal/rotation", "join/revoked", "resource", "wire", "proto"},
	"internal/pluginconfig":       nil,
	"internal/jwtauth":            nil,
	"internal/endpoints":          nil,
	"internal/failover":           {"internal/endpoints", "resource", "proto"},
	"internal/plan":               {"resource", "proto"},
	"internal/profile":            {"internal/failover", "internal/atomicfile"},
	"internal/ingressflags":       {"proto"},
	"client":                      {"internal/failover", "internal/plan", "resource", "proto"},
	"internal/push":               nil,
	"internal/otlp":               {"internal/push"},
	"server/internal/slots":       nil,
	"internal/testseed":           nil,
	"internal/ttlguard":           nil,
	"internal/atomicfile":         nil,
	"internal/dependency":         {"proto"},
	"extension":                   {"internal/jwtauth", "internal/otlp", "internal/push", "internal/expr", "internal/ttlguard", "internal/dependency", "internal/pluginconfig", "resource", "wire", "proto"},
	"server/compile":              {"internal/routing", "internal/expr", "internal/pluginconfig", "extension/settings", "raftstore/state", "resource", "wire", "proto"},
	"server/snapshot":             {"server/compile", "raftstore/state", "resource", "wire", "proto"},
	"internal/expiry":             {"proto"},
	"server/internal/backup":      {"internal/atomicfile", "dataplane", "raftstore/atrest", "proto"},
	"internal/traffic":            {"wire", "proto"},
	"server/internal/rollout":     {"resource", "proto"},
	"cmd/muster/internal/promote": {"resource", "proto"},
	"server/internal/doctor":      {"resource", "proto"},
	"manifest":                    {"wire", "proto"},
	"join":                        {"internal/atomicfile", "internal/rotation", "internal/endpoints", "proto"},
	"dataplane":                   {"internal/atomicfile", "internal/endpoints", "internal/expiry", "join", "manifest", "resource", "wire", "proto"},
	"dataplane/gateway":           {"internal/traffic", "internal/nodehealth", "internal/routing", "internal/jwtauth", "internal/otlp", "internal/push", "internal/ttlguard", "internal/expiry", "extension", "dataplane", "resource", "wire", "proto"},
	"server/ops":                  {"server/fleet", "proto"},
	"server/xds/session":          {"server/compile", "server/snapshot", "resource", "wire", "proto"},
	"server":                      {"internal/traffic", "internal/nodehealth", "internal/nodelabel", "internal/routing", "server/internal/apisixapi", "server/internal/console", "server/internal/httpapi", "server/internal/slots", "server/internal/listing", "internal/overlap", "server/internal/backup", "server/internal/doctor", "server/internal/rollout", "internal/otlp", "internal/push", "server/internal/discovery", "internal/dependency", "internal/atomicfile", "internal/expiry", "internal/rotation", "extension/limits/lease", "join", "dataplane", "raftstore", "manifest", "resource", "wire", "proto"},
	"relay": {
		"server/compile", "server/snapshot", "server/xds", "server/fleet", "server/auth", "server/relayapi", "server/ops", "server/xdsport", "internal/traffic",
		"internal/atomicfile", "internal/endpoints", "internal/expiry", "internal/ttlguard", "extension/limits/lease", "join", "dataplane", "manifest", "resource", "wire", "proto",
	},
	"examples": {"client", "dataplane", "proto"},
	"cmd":      {"cmd/muster/internal/promote", "internal/signin", "client", "internal/failover", "internal/plan", "internal/profile", "internal/ingressflags", "internal/nodehealth", "internal/nodelabel", "internal/routing", "internal/protodoc", "internal/overlap", "internal/ttlguard", "internal/atomicfile", "internal/rotation", "internal/endpoints", "extension", "join", "convert", "relay", "server", "dataplane", "raftstore", "manifest", "resource", "wire", "proto"},
	"test":     {"cmd", "join", "relay", "server", "dataplane", "raftstore", "manifest", "resource", "wire", "proto"},
}

func ruleFor(room string) (string, []string, bool) {
	for r := room; ; r = path.Dir(r) {
		if r == "." {
			r = ""
		}
		if allowed, ok := mayImport[r]; ok && (r != "" || room == "") {
			return r, allowed, true
		}
		if r == "" {
			return "", nil, false
		}
	}
}

func TestImportsPointOneWay(t *testing.T) {
	for _, p := range packages(t) {
		room := p.room()
		rule, allowed, ok := ruleFor(room)
		if !ok {
			t.Errorf("%s lies in no room of the map: add its room to mayImport and to docs/architecture.md", room)
			continue
		}
		for _, imp := range p.Imports {
			if imp != module && !strings.HasPrefix(imp, module+"/") {
				continue
			}
			target := strings.TrimPrefix(strings.TrimPrefix(imp, module), "/")
			if room == "test/e2e/internal/model" {
				t.Errorf("%s imports %s; it must be independent of what it judges", room, target)
			}
			if !in(target, rule, "internal/catalog", "internal/protowalk") && !in(target, allowed...) && !(in(target, "internal/closed", "internal/level", "internal/openid") && in("resource", allowed...)) {
				t.Errorf("%s imports %s; %s may import only %v", room, target, rule, allowed)
			}
		}
	}
}

func TestTestsDoNotImportAgainstTheDirection(t *testing.T) {
	for _, p := range packages(t) {
		if !in(p.room(), "dataplane") {
			continue
		}
		for _, imp := range append(p.TestImports, p.XTestImports...) {
			target := strings.TrimPrefix(imp, module+"/")
			if in(target, "server", "cmd") {
				t.Errorf("the tests of %s import %s; dataplane knows no server", p.room(), target)
			}
		}
	}
}

func TestPropertyTestsHaveAFixedSeed(t *testing.T) {
	for _, p := range packages(t) {
		imports := slices.Concat([]string{p.ImportPath}, p.TestImports, p.XTestImports)
		if slices.Contains(imports, "pgregory.net/rapid") && !slices.Contains(imports, module+"/internal/testseed") {
			t.Errorf("the tests of %s use rapid with a random seed; call testseed.SetRapid in TestMain", p.room())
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

// pureRooms hold no I/O, clock or transport: input in, output out.
var pureRooms = []string{"wire", "internal/nodehealth", "internal/nodelabel", "internal/routing", "internal/catalog", "internal/closed", "server/internal/doctor", "cmd/muster/internal/promote", "server/internal/rollout", "internal/expiry", "internal/expr", "internal/rotation", "internal/level", "server/internal/listing", "internal/jwtauth", "internal/openid", "internal/overlap", "internal/plan", "internal/pluginconfig", "internal/protowalk", "join/revoked", "manifest", "resource", "convert", "extension/settings", "raftstore/state", "server/compile", "server/snapshot", "server/xds/session"}

func TestPureRoomsImportNoTransportRaftOrStore(t *testing.T) {
	banned := []string{
		"google.golang.org/grpc", "github.com/hashicorp/raft", "go.etcd.io/bbolt",
		"net/http", "os", "os/exec", "log/slog",
	}
	for _, p := range packages(t) {
		if !in(p.room(), pureRooms...) {
			continue
		}
		if p.room() == "server/xds/session" && slices.Contains(p.Imports, "sync") {
			t.Errorf("%s has a lock; its callers use a session from one goroutine at a time", p.room())
		}
		for _, imp := range p.Imports {
			// A status code is a value, not a transport.
			if imp == "google.golang.org/grpc/codes" || imp == "google.golang.org/grpc/status" {
				continue
			}
			for _, b := range banned {
				std := !strings.Contains(b, ".")
				if imp == b || !std && strings.HasPrefix(imp, b+"/") {
					t.Errorf("%s is pure and imports %s", p.room(), imp)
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

func TestPureRoomsReadNoClockAndStartNoGoroutine(t *testing.T) {
	for _, p := range packages(t) {
		if !in(p.room(), pureRooms...) {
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
					t.Errorf("%s: a pure room starts a goroutine", fset.Position(n.Pos()))
				case *ast.SelectorExpr:
					if id, ok := n.X.(*ast.Ident); ok && slices.Contains(impure[id.Name], n.Sel.Name) {
						t.Errorf("%s: a pure room uses %s.%s", fset.Position(n.Pos()), id.Name, n.Sel.Name)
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
				t.Errorf("%s imports %s; only the messages below %s are used", p.room(), imp, controlAPI)
			}
		}
	}
}

func TestPackagesSayWhatTheyAre(t *testing.T) {
	for _, p := range packages(t) {
		if slices.Contains([]string{"util", "utils", "common", "helpers", "helper", "misc"}, path.Base(p.ImportPath)) {
			t.Errorf("%s: name the package after what is in it", p.room())
		}
		switch {
		case len(p.GoFiles) == 0 || p.room() == protoPath:
		case p.Name == "main":
			if p.Doc == "" {
				t.Errorf("the command %s has no package comment", p.room())
			}
		case !slices.Contains(p.GoFiles, "doc.go"):
			t.Errorf("%s has no doc.go", p.room())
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
