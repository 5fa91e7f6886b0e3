package cli

import (
	"context"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// olderServer is a server that is older than this command.
type olderServer struct {
	id, version string
	level       level.Level
}

// older returns the current server if it is older than this command. If it cannot be asked, the
// call that follows will say why.
func (s *servers) older(ctx context.Context) (olderServer, bool) {
	info, err := musterv1.NewAdminServiceClient(s).GetServerInfo(ctx, &musterv1.GetServerInfoRequest{})
	l := level.OrOldest(info.GetLevel())
	if info.GetLevel() == 0 && info.GetXds() == nil {
		l = level.First
	}
	return olderServer{info.GetServerId(), info.GetVersion(), l}, err == nil && l < level.Newest
}

func (o olderServer) lacks(what string, code int) error {
	return &failure{
		err:  fmt.Errorf("server %s (version %s, level %s) is older than this command and does not support %s", o.id, o.version, o.level, what),
		code: code, try: "upgrade the servers first; see docs/upgrade.md",
	}
}

// requireServer refuses what needs a level that the server lacks.
func (c *client) requireServer(ctx context.Context, need level.Level, what string) error {
	if o, ok := c.servers.older(ctx); ok && o.level < need {
		return o.lacks(what, exitConflict)
	}
	return nil
}

// orOlderServer replaces a server's complaint about a request if the cause is its level.
func (c *client) orOlderServer(ctx context.Context, err error, need level.Level, what string) error {
	if status.Code(err) == codes.InvalidArgument {
		if older := c.requireServer(ctx, need, what); older != nil {
			return older
		}
	}
	return err
}

// explainUnimplemented names the server's version when it lacks a method.
func (s *servers) explainUnimplemented(ctx context.Context, method string, err error) error {
	if status.Code(err) == codes.Unimplemented && method != musterv1.AdminService_GetServerInfo_FullMethodName {
		if o, ok := s.older(ctx); ok {
			return unimplemented{o.lacks(method[1:], exitUnavailable), err}
		}
	}
	return err
}

// unimplemented is an explanation that keeps the status, on which some callers fall back.
type unimplemented struct {
	explained, cause error
}

func (u unimplemented) Error() string   { return u.explained.Error() }
func (u unimplemented) Unwrap() []error { return []error{u.explained, u.cause} }

// checkServerLevel refuses objects that the server would not understand. A server of level 1 would
// store unknown fields and ignore them.
func (c *client) checkServerLevel(ctx context.Context, changes []*musterv1.Change) error {
	need := level.First
	for _, change := range changes {
		need = level.Of(change.GetPut(), need)
	}
	if need == level.First {
		return nil
	}
	o, ok := c.servers.older(ctx)
	if !ok || o.level >= need {
		return nil
	}
	for _, change := range changes {
		if path := o.level.Lacks(change.GetPut()); path != "" {
			return o.lacks(fmt.Sprintf("%s in %s", path, resource.KeyOf(change.GetPut())), exitConflict)
		}
	}
	return nil
}
