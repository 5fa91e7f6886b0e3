package server

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/upgrade"
)

// testdata/stored has a data directory of each release, and the backup that the same release saved of it. They are never rewritten.

// storedConfig returns the configuration of a server on a copy of a stored data directory.
func storedConfig(t *testing.T, name string) Config {
	t.Helper()
	dir := t.TempDir()
	file, err := os.Open("testdata/stored/" + name + ".tar.gz")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	plain, err := gzip.NewReader(file)
	if err != nil {
		t.Fatal(err)
	}
	archive := tar.NewReader(plain)
	for header, err := archive.Next(); !errors.Is(err, io.EOF); header, err = archive.Next() {
		if err != nil {
			t.Fatal(err)
		}
		if header.Typeflag != tar.TypeReg {
			continue
		}
		path := filepath.Join(dir, filepath.Clean("/"+header.Name))
		data, err := io.ReadAll(archive)
		if err := errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, data, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	cfg := testConfig(t)
	cfg.ServerID, cfg.DataDir, cfg.Bootstrap = "s1", filepath.Join(dir, "server"), false
	return cfg
}

func storedBackup(t *testing.T, name string) *state.State {
	t.Helper()
	file, err := os.Open("testdata/stored/" + name + ".snap")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	st, err := raftstore.ReadSnapshot(file)
	if err != nil {
		t.Fatal(err)
	}
	return st
}

// wantWhole checks that a state has each kept revision of a backup, with the same objects.
func wantWhole(t *testing.T, st, backup *state.State) {
	t.Helper()
	compared := 0
	for saved := range backup.Groups() {
		g, found := st.Group(saved.ID())
		if !found {
			t.Fatalf("group %s is missing", saved.ID())
		}
		for info := range saved.Revisions() {
			want, _ := saved.At(info.GetRevision())
			got, kept := g.At(info.GetRevision())
			compared++
			if !kept || !slices.EqualFunc(slices.Collect(got.Entries()), slices.Collect(want.Entries()), func(a, b *state.Entry) bool { return proto.Equal(a.Resource, b.Resource) }) {
				t.Errorf("group %s differs at revision %d", g.ID(), info.GetRevision())
			}
		}
	}
	if compared == 0 {
		t.Error("the backup has no revision")
	}
}

func (n *node) accept(g *state.Group) {
	n.t.Helper()
	change := upgrade.Accepting(g.Meta())
	if _, err := n.admin.UpdateGroup(n.ctx(), &musterv1.UpdateGroupRequest{Group: change.GetGroup(), UpdateMask: change.GetFields()}); err != nil {
		n.t.Fatal(err)
	}
}

func awaitsUpgrade(g *state.Group) bool { return upgrade.IsOld(g) || len(upgrade.Check(g, nil)) > 0 }

func TestStoredData_OfEachReleaseOpensWholeAndIsRaised(t *testing.T) {
	t.Parallel()
	for stored := release.Number(1); stored <= release.Previous; stored++ {
		t.Run(stored.String(), func(t *testing.T) {
			t.Parallel()
			cfg := storedConfig(t, stored.String())
			n := start(t, cfg)
			opened := n.srv.State()
			wantWhole(t, opened, storedBackup(t, stored.String()))
			resp := get(t, http.DefaultClient, "http://"+n.srv.OpsAddr().String()+"/readyz") //nolint:bodyclose // get closes it
			if resp.StatusCode != http.StatusOK || opened.Release() != release.Previous {
				t.Errorf("/readyz gives %d, and the data needs %s", resp.StatusCode, opened.Release())
			}

			for g := range opened.Groups() {
				if g.Meta().GetTemplate() != "" {
					continue
				}
				if withheld := n.srv.pub.Withheld(g.ID()); (withheld != "") != awaitsUpgrade(g) && g.View().Len() > 0 {
					t.Errorf("group %s has level %d, and is withheld for %q", g.ID(), g.Level(), withheld)
				}
				n.accept(g)
			}
			testwait.Until(t, "all groups are raised", func() bool { return !slices.ContainsFunc(slices.Collect(n.srv.State().Groups()), awaitsUpgrade) })
			for g := range opened.Groups() {
				if g.Meta().GetTemplate() != "" {
					continue
				}
				req := &musterv1.CommitRequest{Group: g.ID(), Rollout: "none", Manager: strings.TrimPrefix(g.Meta().GetManagedBy(), state.ManagedManually)}
				req.Changes = []*musterv1.Change{put(serviceOf("after-upgrade", 80))}
				resp, err := n.admin.Commit(n.ctx(), req)
				if err != nil {
					t.Fatalf("group %s: %v", g.ID(), err)
				}
				testwait.Until(t, "the write is published", func() bool {
					served, _ := n.srv.pub.Current(g.ID())
					return served != nil && served.Revision() >= resp.GetRevision()
				})
			}

			if err := n.stop(); err != nil {
				t.Fatal(err)
			}
			before := n.srv.State()
			after := start(t, cfg).srv.State()
			wantWhole(t, after, before)
			for g := range before.Groups() {
				if again, _ := after.Group(g.ID()); again.Level() != state.GroupLevel || upgrade.Marked(again) != upgrade.Marked(g) || after.Release() != before.Release() {
					t.Errorf("after the restart: %v, which needs %s", again.Meta(), after.Release())
				}
			}
		})
	}
}

// In this log of 0.5, one group set a charset and one had the label muster/owner. Each then got key-auth, and another service.
func TestStoredData_WritesThatEarlierReleasesSkipAreApplied(t *testing.T) {
	t.Parallel()
	st := start(t, storedConfig(t, "0.5-skipped")).srv.State()
	for _, id := range []string{"charset", "label", "plain"} {
		g, _ := st.Group(id)
		var objects []string
		for e := range g.View().Entries() {
			objects = append(objects, fmt.Sprint(e.Resource.GetService().GetHosts(), resource.RequestPlugins(e.Resource)["key-auth"] != nil))
		}
		if all := strings.Join(objects, " "); !strings.Contains(all, "last.test") || !strings.Contains(all, "true") {
			t.Errorf("group %s has %s", id, all)
		}
	}
}
