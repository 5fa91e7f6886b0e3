package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// banWriters is in how many groups the command line writes at once.
const banWriters = 32

// ban compares one command that bans an address in many groups with the same commits from a client that checks nothing.
func (r *runner) ban(ctx context.Context) error {
	if r.muster == "" {
		fmt.Fprintln(os.Stderr, "ban is left out: -muster names no muster")
		return nil
	}
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	s, err := newGroupServer(ctx, r.muster, dir, r.size(1000, 100))
	if err != nil {
		return err
	}
	var seconds [2][]float64
	err = s.serve(ctx, func(server *os.Process) error {
		if err := s.fill(ctx); err != nil {
			return err
		}
		for sample := range r.samples {
			for arm, ban := range []func(context.Context, string) error{s.banByCommand, s.banByCommits} {
				if _, err := settled(ctx, server); err != nil {
					return err
				}
				start := time.Now()
				if err := ban(ctx, fmt.Sprintf("10.%d.%d.1", arm, sample%256)); err != nil {
					return err
				}
				seconds[arm] = append(seconds[arm], time.Since(start).Seconds())
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	r.report.row("ban", fmt.Sprintf("A ban in %d groups", s.groups), "s", seconds[0], seconds[1], nil)
	if !r.smoke { // with few groups, the start of the process dominates
		r.report.gate("ban", "time relative to bare commits", median(seconds[0])/median(seconds[1]), 2)
	}
	return nil
}

// banByCommand runs muster apply for all groups.
func (s *groupServer) banByCommand(ctx context.Context, address string) error {
	cmd := exec.CommandContext(ctx, s.muster, "apply", "-", "--owner", "platform", "-A", "--urgent", "--addr", s.adminAddr)
	cmd.Env = append(os.Environ(), "MUSTER_API_KEY="+s.key)
	cmd.Stdin = strings.NewReader("global_rules: {ip-restriction: {blacklist: [" + address + "]}}\n")
	out, err := cmd.CombinedOutput()
	if changed := strings.Count(string(out), "1 created") + strings.Count(string(out), "1 updated"); err == nil && changed != s.groups {
		err = fmt.Errorf("changed %d of %d groups", changed, s.groups)
	}
	if err != nil {
		return fmt.Errorf("muster apply: %w\n%s", err, out[max(0, len(out)-1000):])
	}
	return nil
}

// banByCommits replaces the rule of banByCommand with one call for each group.
func (s *groupServer) banByCommits(ctx context.Context, address string) error {
	conn, err := dialEagerly(s.adminAddr)
	if err != nil {
		return err
	}
	defer conn.Close()
	config, err := structpb.NewStruct(map[string]any{"blacklist": []any{address}})
	if err != nil {
		return err
	}
	rule := &musterv1.GlobalRule{Id: "platform.ip-restriction", Labels: map[string]string{"muster/owner": "platform"}, Plugins: map[string]*structpb.Struct{"ip-restriction": config}}
	changes := []*musterv1.Change{{Action: &musterv1.Change_Put{Put: &musterv1.Resource{Kind: &musterv1.Resource_GlobalRule{GlobalRule: rule}}}}}
	writers, ctx := errgroup.WithContext(metadata.AppendToOutgoingContext(ctx, "x-api-key", s.key))
	writers.SetLimit(banWriters)
	for i := range s.groups {
		writers.Go(func() error {
			_, err := musterv1.NewAdminServiceClient(conn).Commit(ctx, &musterv1.CommitRequest{Group: groupName(i), Changes: changes, Owner: "platform", Rollout: "none"})
			return err
		})
	}
	return writers.Wait()
}
