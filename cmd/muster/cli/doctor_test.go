package cli

import (
	"archive/zip"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"filippo.io/age"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const withACredential = `consumers:
  - username: ann
    credentials: [{name: main, type: key-auth, config: {key: anns-secret-key}}]
`

// bundleText returns the content of each file in a bundle.
func bundleText(t *testing.T, path string) map[string]string {
	t.Helper()
	archive, err := zip.OpenReader(path)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	files := map[string]string{}
	for _, f := range archive.File {
		var r io.Reader
		if r, err = f.Open(); err == nil && strings.HasSuffix(f.Name, ".gz") {
			r, err = gzip.NewReader(r)
		}
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		files[f.Name] = string(text)
	}
	return files
}

func TestDoctor_AClusterThatLosesItsQuorum(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	c.write("ann.yaml", withACredential)
	for _, group := range []string{"shop", "private"} {
		c.muster("group", "create", group, "--description", "anns-secret-key")
		c.muster("apply", "-g", group, "-f", "ann.yaml")
	}
	finds := func(code int, patterns ...string) {
		t.Helper()
		var out string
		defer func() { t.Log(out) }()
		c.eventually(strings.Join(patterns, "; "), func() bool {
			var got int
			got, out, _ = run(t, c.dir, c.vars, "doctor")
			for _, pattern := range patterns {
				if !regexp.MustCompile(pattern).MatchString(out) {
					return false
				}
			}
			return got == code
		})
	}
	finds(cmdline.ExitOK, `OK +quorum +\w leads, 3 of 3`, `OK +servers`, `OK +clocks`, `WARN +backups`, `\nshop +\d`)
	c.muster("backup", "save", "--plaintext", "manual.snap")
	finds(cmdline.ExitOK, `OK +backups +muster backup save last ran`)

	c.muster("group", "update", "private", "--min-data-planes", "1")
	finds(cmdline.ExitTimeout, `FAIL +data-planes +group private: 0 data planes connected, but the group requires 1\n +-> Start more`)
	c.write("tenant.key", c.muster("api-key", "create", "tenant", "--role", "editor", "--group", "shop", "--expires", "10d"))
	var out string
	c.eventually("the server knows the tenant's key", func() bool {
		var code int
		code, out, _ = run(t, c.dir, c.vars, "doctor", "-o", "json", "--api-key-file", "tenant.key")
		return code == cmdline.ExitOK
	})
	if !strings.Contains(out, `"shop"`) || regexp.MustCompile(`private|disks|api_key`).MatchString(out) {
		t.Errorf("a tenant gets\n%s", out)
	}

	c.muster("debug", "bundle", "healthy.zip")
	c.fails(cmdline.ExitConflict, "debug", "bundle", "healthy.zip")
	files := bundleText(t, filepath.Join(c.dir, "healthy.zip"))
	for name, want := range map[string]string{
		"doctor.json": "requires 1", "groups.json": "shop", "server-b-metrics.txt.gz": "muster_store_term", "server-c-goroutines.txt.gz": "goroutine profile",
		"server-a-heap.pb.gz": "inuse_space", "server-b-heap.pb.gz": "inuse_space", "server-c-heap.pb.gz": "inuse_space",
	} {
		if !strings.Contains(files[name], want) {
			t.Errorf("%s lacks %q; missing: %s", name, want, files["missing.txt"])
		}
	}
	for name, text := range files {
		if strings.Contains(text, "anns-secret-key") || strings.Contains(text, c.vars["MUSTER_API_KEY"]) {
			t.Errorf("%s has a secret", name)
		}
	}

	c.members["b"].stop()
	c.members["c"].stop()
	c.vars["MUSTER_ADDR"] = c.members["a"].admin
	finds(cmdline.ExitTimeout, `FAIL +quorum`, `FAIL +servers +server b is unreachable`)
	c.muster("debug", "bundle", "broken.zip")
	files = bundleText(t, filepath.Join(c.dir, "broken.zip"))
	if !strings.Contains(files["missing.txt"], "server-b-metrics.txt.gz: the server is unreachable") || files["server-a-metrics.txt.gz"] == "" || !strings.Contains(files["doctor.json"], "no quorum") {
		t.Errorf("without a quorum the bundle has %d files, and is missing:\n%s", len(files), files["missing.txt"])
	}

	c.members["a"].stop()
	c.start("a")
	c.vars["MUSTER_ADDR"] = c.members["a"].admin
	finds(cmdline.ExitTimeout, `FAIL +data-planes +data planes, objects and secrets were not checked`, `WARN +expiry +not checked`)
}

func TestDebugBundle_MasksTextThatMayQuoteASecret(t *testing.T) {
	const secret = "canary"
	refusal := &musterv1.Refusal{ResourceName: "kept", Detail: secret}
	failing := []*musterv1.FailingDependency{{Kind: "kept", Cause: secret}}
	for _, m := range []proto.Message{
		&musterv1.ListGroupsResponse{Groups: []*musterv1.Group{{Id: "kept", Description: secret, Rollout: secret, Labels: map[string]string{"a": secret}}}},
		&musterv1.ListDataPlanesResponse{
			DataPlanes:     []*musterv1.DataPlane{{Refusals: []*musterv1.Refusal{refusal}, FailingDependencies: failing}},
			CompileReports: []*musterv1.CompileReport{{Withheld: secret, Faults: []*musterv1.CompileFault{{Effect: "kept", Reason: secret}}}},
			TurnedAway:     []*musterv1.TurnedAway{{Reason: "kept"}},
		},
	} {
		before := strings.Count(fmt.Sprint(m), "kept")
		got, err := masked(m, nil)
		if text := fmt.Sprint(got); err != nil || strings.Contains(text, secret) || strings.Count(text, "kept") != before {
			t.Errorf("%s (%v)", text, err)
		}
	}
}

// leveled is a ready server of some release, whose diagnosis names that.
type leveled struct {
	musterv1.UnimplementedAdminServiceServer
	musterv1.UnimplementedClusterServiceServer
	musterv1.UnimplementedDoctorServiceServer
	level uint32
}

func (s leveled) GetServerInfo(context.Context, *musterv1.GetServerInfoRequest) (*musterv1.GetServerInfoResponse, error) {
	return &musterv1.GetServerInfoResponse{Level: s.level}, nil
}

func (leveled) GetClusterStatus(context.Context, *musterv1.GetClusterStatusRequest) (*musterv1.GetClusterStatusResponse, error) {
	return &musterv1.GetClusterStatusResponse{LeaderId: "a", Ready: true}, nil
}

func (s leveled) Diagnose(context.Context, *musterv1.DiagnoseRequest) (*musterv1.DiagnoseResponse, error) {
	return &musterv1.DiagnoseResponse{Findings: []*musterv1.Finding{{Severity: musterv1.Severity_SEVERITY_OK, Message: "asked " + release.Number(s.level).String()}}}, nil
}

func TestDoctor_AsksAServerThatIsNewEnough(t *testing.T) {
	t.Parallel()
	var addrs []string
	for _, s := range []leveled{{level: uint32(release.Previous)}, {level: uint32(release.Current)}} {
		listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		server := grpc.NewServer()
		musterv1.RegisterAdminServiceServer(server, s)
		musterv1.RegisterClusterServiceServer(server, s)
		musterv1.RegisterDoctorServiceServer(server, s)
		var serving sync.WaitGroup
		serving.Go(func() { _ = server.Serve(listener) })
		t.Cleanup(func() { server.Stop(); serving.Wait() })
		addrs = append(addrs, listener.Addr().String())
	}
	code, out, said := run(t, t.TempDir(), map[string]string{"MUSTER_ADDR": strings.Join(addrs, ","), "MUSTER_API_KEY": "key"}, "doctor")
	if code != cmdline.ExitOK || !strings.Contains(out, "asked "+release.Current.String()) {
		t.Errorf("exit code %d: %s%s", code, out, said)
	}
}

func TestBackups_AScheduledOneInABucketRestores(t *testing.T) {
	t.Parallel()
	s3, err := fakeS3()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s3.Close)
	//lint:ignore SA1019 the type of key that atrest.Generate makes
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	c := &testCluster{t: t, dir: t.TempDir(), vars: map[string]string{}, members: map[string]member{}}
	c.write("aws", "[default]\naws_access_key_id = id\naws_secret_access_key = secret\n")
	c.write("backup.key", identity.String())
	if said := c.fails(cmdline.ExitInvalid, "server", "--server-id", "x", "--data-dir", "x", "--insecure", "--backup-store", "backups"); !strings.Contains(said, "backup_recipient") {
		t.Errorf("backups without a key: %s", said)
	}
	c.start("a", "--bootstrap", "--backup-store", "s3://edge-config/prod", "--backup-store-endpoint", s3.URL, "--backup-store-credentials-file", "aws",
		"--backup-recipient", identity.Recipient().String(), "--backup-interval", "10s")
	c.muster("group", "create", "shop")

	store, err := openFakeS3(s3.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	c.eventually("doctor names a backup that has the group", func() bool {
		_, out, _ := run(t, c.dir, c.vars, "doctor")
		name := regexp.MustCompile(`muster-\S+\.snap`).FindString(out)
		if name == "" {
			return false
		}
		file, err := store.Get(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		c.write("scheduled.snap", string(file))
		return strings.Contains(c.muster("backup", "inspect", "scheduled.snap", "--identity-file", "backup.key"), "shop")
	})
	c.muster("group", "delete", "shop", "--yes")
	c.muster("backup", "restore", "scheduled.snap", "--identity-file", "backup.key", "--yes")
	c.muster("group", "get", "shop")
}
