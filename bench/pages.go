package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"

	"google.golang.org/grpc/metadata"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// loadsPerSample is how often a sample loads a page.
const loadsPerSample = 50

// pageCalls returns the calls that the console makes for each page, below the group's path.
func pageCalls() [][]string {
	const list = "/resources?stale=true&order=name&settings=true&counts=true&summaries=true"
	id := resource.GeneratedID("service-7")
	return [][]string{
		{list + "&kinds=service&page_size=100"},
		{list + "&kinds=route&page_size=100&descending=true"},
		{
			"/resources/service/" + id + "/text?stale=true", "/resources/service/" + id + "/description",
			list + "&kinds=route&page_size=20&parent=" + id, "/revisions?stale=true&limit=5&object.kind=service&object.id=" + id,
			"/traffic?limit=1&service=" + id, "/resources/service/" + id + "?stale=true", "/resources/service/" + id + "/promotion-targets",
		},
	}
}

// pages measures the server's CPU for the console's pages in a large group, against a tenth of it.
func (r *runner) pages(ctx context.Context) error {
	if r.muster == "" {
		fmt.Fprintln(os.Stderr, "pages is left out: -muster names no muster")
		return nil
	}
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	s, err := newGroupServer(ctx, r.muster, dir, 0)
	if err != nil {
		return err
	}
	return s.serve(ctx, func(server *os.Process) error {
		conn, err := dialEagerly(s.adminAddr)
		if err != nil {
			return err
		}
		defer conn.Close()
		ctx := metadata.AppendToOutgoingContext(ctx, "x-api-key", s.key)
		p := &pageLoader{server: s, pid: server.Pid, admin: musterv1.NewAdminServiceClient(conn)}
		large := r.size(10000, 2000)
		if err := errors.Join(p.fill(ctx, groupName(0), large), p.fill(ctx, groupName(1), large/10)); err != nil {
			return err
		}
		for i, page := range []string{"A list of 100 services", "A list of 100 routes", "A service's page"} {
			var cpu [2][]float64
			for round := range 2*r.samples + 2 { // the groups alternate, and the first two rounds warm up
				seconds, err := p.sample(ctx, groupName(round%2), pageCalls()[i])
				if err != nil {
					return err
				}
				if round >= 2 {
					cpu[round%2] = append(cpu[round%2], seconds*1e3)
				}
			}
			r.compare("pages", page, "ms", cpu[0], cpu[1], 2)
		}
		return nil
	})
}

type pageLoader struct {
	server  *groupServer
	pid     int
	admin   musterv1.AdminServiceClient
	changes int32
}

// unnamedService returns a service and its route, with ids that are derived from their names.
func unnamedService(n int, port int32) []*musterv1.Change {
	name := fmt.Sprint("service-", n)
	service := &musterv1.Service{Id: resource.GeneratedID(name), Name: name, Hosts: []string{name + ".example.com"}, Upstream: &musterv1.Upstream{
		Nodes: []*musterv1.Node{{Host: "127.0.0.1", Port: port}}, Checks: &musterv1.Checks{Active: &musterv1.ActiveCheck{}},
	}}
	route := &musterv1.Route{Id: resource.GeneratedID(name, name), Name: name, ServiceId: service.GetId(), Uris: []string{"/*"}}
	return []*musterv1.Change{
		{Action: &musterv1.Change_Put{Put: &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: service}}}},
		{Action: &musterv1.Change_Put{Put: &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: route}}}},
	}
}

func (p *pageLoader) fill(ctx context.Context, group string, services int) error {
	if _, err := p.admin.CreateGroup(ctx, &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: group}}); err != nil {
		return err
	}
	req := &musterv1.CommitRequest{Group: group}
	for n := range services {
		req.Changes = append(req.Changes, unnamedService(n, 8080)...)
	}
	_, err := p.admin.Commit(ctx, req)
	return err
}

// sample returns the server's CPU seconds for one load of a page. A service changes before each load, so that no
// result can be reused; the change is not counted.
func (p *pageLoader) sample(ctx context.Context, group string, calls []string) (float64, error) {
	var total float64
	for range loadsPerSample {
		p.changes++
		if _, err := p.admin.Commit(ctx, &musterv1.CommitRequest{Group: group, Changes: unnamedService(1, 1+p.changes%60000)}); err != nil {
			return 0, err
		}
		before, err := cpuOf(p.pid)
		for _, call := range calls {
			err = errors.Join(err, p.get(ctx, "/v1/groups/"+group+call))
		}
		after, cpuErr := cpuOf(p.pid)
		if err := errors.Join(err, cpuErr); err != nil {
			return 0, err
		}
		total += after - before
	}
	return total / loadsPerSample, nil
}

func (p *pageLoader) get(ctx context.Context, path string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.server.adminAddr+path, nil)
	if err != nil {
		return err
	}
	req.Header.Set("X-Api-Key", p.server.key)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %s", path, resp.Status, body)
	}
	return err
}
