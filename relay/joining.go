package relay

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/dataplane"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
)

// Strangers may ask for certificates, so these bound what they can send over the link upstream.
const (
	maxJoins    = 16
	maxJoinSize = 8 << 10
	joinTimeout = 15 * time.Second // as long as a caller's connection lasts
)

// joins passes requests for certificates upstream. The servers decide: the proof is in the request.
type joins struct {
	musterv1.UnimplementedJoinServiceServer
	control *control
	slots   chan struct{}
}

// joinService returns nil unless the relay passes such requests on.
func (c *control) joinService() musterv1.JoinServiceServer {
	if !c.cfg.ForwardJoins {
		return nil
	}
	return &joins{control: c, slots: make(chan struct{}, maxJoins)}
}

// Join implements JoinService.
func (j *joins) Join(ctx context.Context, req *musterv1.JoinRequest) (*musterv1.JoinResponse, error) {
	if proto.Size(req) > maxJoinSize {
		return nil, status.Errorf(codes.InvalidArgument, "the request has more than %d bytes", maxJoinSize)
	}
	server := j.control.server.Load()
	if server == nil || j.control.Route().GetCutOff() {
		return nil, status.Error(codes.Unavailable, "this relay is cut off from the servers, which sign certificates")
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	select {
	case j.slots <- struct{}{}:
		defer func() { <-j.slots }()
	case <-ctx.Done():
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	conn, release, err := j.control.upstream.Use(*server)
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	defer release(false)
	return musterv1.NewJoinServiceClient(conn).Join(ctx, req)
}

// cluster returns the source of what the relay tells its clients about the cluster; nil if it has none.
func (c Config) cluster() func() *musterv1.WatchClusterResponse {
	if c.Keeper == nil || !c.ForwardJoins {
		return nil
	}
	return c.Keeper.Cluster
}

// servesKeptCertificate reports whether the xDS port has the keeper's certificate.
func (c Config) servesKeptCertificate() bool {
	if c.Keeper == nil || c.Keeper.Identity() == nil {
		return false
	}
	identity, authorities := c.Keeper.Files()
	return c.TLS == auth.TLSFiles{CertFile: identity, KeyFile: identity, ClientCAFile: authorities}
}

// listenKept opens the xDS port with the certificate in the keeper's memory, which a full disk does not keep
// from being renewed.
func (r *Relay) listenKept() (net.Listener, *auth.TLS, error) {
	certs, err := auth.TLSInMemory(r.cfg.TLS, func() (identity, authorities []byte) { return r.cfg.Keeper.Identity().PEM() }, r.cfg.Logger)
	if err != nil {
		return nil, nil, err
	}
	ln, err := net.Listen("tcp", r.cfg.Addr)
	return ln, certs, err
}

// reloadCertificates follows the certificate of the xDS port until ctx ends.
func (r *Relay) reloadCertificates(ctx context.Context) error {
	files := r.groups.disk.Files()
	for {
		var changed <-chan struct{}
		if r.cfg.Keeper != nil {
			changed = r.cfg.Keeper.Changed()
		}
		if r.cfg.servesKeptCertificate() {
			r.certs.Reload() // from memory
		} else {
			_ = files.Do(func() error { r.certs.Reload(); return nil }) // the disk's status shows a hang
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-time.After(reloadInterval): // vet:allow an unreferenced timer is garbage collected
		}
	}
}

// checkCertificate returns an error if clients refuse the xDS port's certificate.
func (r *Relay) checkCertificate() error {
	if expires := r.certs.Expires(); r.certs != nil && time.Now().After(expires) {
		return fmt.Errorf("the certificate of the xDS port expired on %s", expires.Format(time.RFC3339))
	}
	return nil
}

// LastCachedGroup is [dataplane.LastCachedGroup] for the DataDir of an agent.
func LastCachedGroup(dataDir string) string {
	return dataplane.LastCachedGroup(filepath.Join(dataDir, groupsDir))
}
