package relay

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/atomicfile"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// groupList is what a relay remembers about its upstream between starts.
type groupList struct {
	// Foreign: the upstream is a generic xDS server.
	Foreign bool        `json:"foreign,omitempty"`
	Groups  []listGroup `json:"groups"`
	// Deleted is subscriptions.deleted.
	Deleted map[string]wire.Version `json:"deleted,omitempty"`
	// Tombstones is subscriptions.tombstones. Its JSON name is part of the stored format.
	Tombstones []tombstone `json:"graves,omitempty"`
}

type listGroup struct {
	ID     string            `json:"id"`
	Name   string            `json:"name,omitempty"`
	Labels map[string]string `json:"labels,omitempty"`
	// Created is zero if the upstream does not say it.
	Created time.Time `json:"created,omitzero"`
	// GRPC: it has or had data planes that are gRPC's own xDS clients.
	GRPC bool `json:"grpc,omitempty"`
	// Withheld: the upstream withholds it.
	Withheld bool `json:"withheld,omitempty"`
	// Unlisted: the upstream did not list it the last time.
	Unlisted bool `json:"unlisted,omitempty"`
	// UnusedHours is subscription.unused.
	UnusedHours int64 `json:"unused_hours,omitempty"`
}

func (g listGroup) message() *musterv1.RelayedGroup {
	m := &musterv1.RelayedGroup{Id: g.ID, Name: g.Name, Labels: g.Labels, Withheld: g.Withheld}
	if !g.Created.IsZero() {
		m.CreatedAt = timestamppb.New(g.Created)
	}
	return m
}

func listed(g *musterv1.RelayedGroup) listGroup {
	l := listGroup{ID: g.GetId(), Name: g.GetName(), Labels: g.GetLabels(), Withheld: g.GetWithheld()}
	if g.GetCreatedAt() != nil {
		l.Created = g.GetCreatedAt().AsTime()
	}
	return l
}

// listFile is where the list is, in the data directory, and beforeFile the one before,
// for when it is damaged.
const (
	listFile   = "groups.json"
	beforeFile = "groups.json.before"
)

// restore subscribes to the groups that the disk remembers, except the deleted ones:
// they wait for fallBack.
func (s *subscriptions) restore() {
	l, err := readList(s.cfg.DataDir)
	if err != nil {
		s.log.Error("cannot read the list of groups on disk", "error", err)
	}
	defer s.save() // groups that were not on it
	s.mu.Lock()
	defer s.mu.Unlock()
	s.saved, s.tombstones = l.Groups, l.Tombstones
	maps.Copy(s.deleted, l.Deleted)
	if l.Foreign {
		s.kind.state = upstreamGeneric
		defer s.addConfigured() // those that are new in the configuration
	}
	for _, word := range s.cfg.Groups {
		if l.Foreign || slices.ContainsFunc(l.Groups, func(g listGroup) bool { return g.ID == word || g.Name == word }) {
			continue
		}
		if id, ok := dataplane.CachedGroup(filepath.Join(s.cfg.DataDir, groupsDir), word, s.cfg.CacheKey); ok {
			s.log.Warn("the disk has the configuration of a group that the list of groups lacks", "carries", word)
			s.saved = append(s.saved, listed(named(id, word)))
		}
	}
	s.addSaved(false)
	if s.cfg.Agent && len(s.groups) == 0 {
		s.addSaved(true) // like a gateway, it serves a deleted group from its disk
	}
}

// addSaved subscribes to the saved groups that the configuration selects, with or without the deleted ones.
// The lock must be held.
func (s *subscriptions) addSaved(deleted bool) {
	for _, g := range s.saved {
		if m := g.message(); s.wants(m) && (deleted || !slices.Contains(s.tombstones, tombstoneOf(g.ID))) {
			s.add(m, !g.Unlisted)
			if sub := s.groups[g.ID]; sub != nil {
				sub.unused = time.Duration(g.UnusedHours) * time.Hour
			}
			if g.GRPC {
				s.addGRPC(g.ID)
			}
		}
	}
}

// save writes the list of groups to disk.
func (s *subscriptions) save() {
	err := saveFile(s.file, func() error {
		if l, ok := s.current(); ok {
			return writeList(s.cfg.DataDir, l)
		}
		return nil
	})
	if err != nil {
		s.log.Error("cannot write the list of groups to disk", "error", err)
	}
}

// current returns the list to save: the groups with a subscription, and those of earlier starts that
// the upstream may still have. ok is false while it is doubtful what the upstream is.
func (s *subscriptions) current() (l groupList, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.kind.state == upstreamDoubtful {
		return l, false
	}
	l.Foreign, l.Deleted, l.Tombstones = s.kind.generic(), maps.Clone(s.deleted), slices.Clone(s.tombstones)
	for _, sub := range s.groups {
		g := listed(sub.group)
		g.GRPC, g.Unlisted, g.UnusedHours = sub.grpc != nil, !sub.listed, int64(sub.unused/time.Hour)
		l.Groups = append(l.Groups, g)
	}
	for _, g := range s.saved {
		if s.groups[g.ID] == nil && !(s.kind.known() && s.wants(g.message())) {
			l.Groups = append(l.Groups, g)
		}
	}
	slices.SortFunc(l.Groups, func(a, b listGroup) int { return cmp.Compare(a.ID, b.ID) })
	return l, true
}

// readList returns the list on disk, or the one before when it cannot be read. Without
// any it is empty.
func readList(dir string) (l groupList, err error) {
	for _, name := range []string{listFile, beforeFile} {
		data, readErr := os.ReadFile(filepath.Join(dir, name))
		if errors.Is(readErr, fs.ErrNotExist) {
			continue
		}
		l = groupList{}
		if readErr == nil {
			readErr = json.Unmarshal(data, &l)
		}
		if readErr == nil {
			return l, err
		}
		err = errors.Join(err, fmt.Errorf("%s: %w", name, readErr))
	}
	return groupList{}, err
}

// writeList replaces the list on disk, and keeps the one before.
func writeList(dir string, l groupList) error {
	data, err := json.MarshalIndent(l, "", "  ")
	if err != nil {
		return err
	}
	path := filepath.Join(dir, listFile)
	data = append(data, '\n')
	had, _ := os.ReadFile(path) // one that cannot be read is not kept
	if string(had) == string(data) {
		return nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil { // the disk may have been full at the start
		return err
	}
	if json.Valid(had) {
		err = atomicfile.Write(filepath.Join(dir, beforeFile), had, 0o600)
	}
	return errors.Join(err, atomicfile.Write(path, data, 0o600))
}
