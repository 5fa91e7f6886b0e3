package chart

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/internal/endpoints"
	"github.com/musterhq/muster/internal/names"
)

// One attempt takes attemptTimeout at most; the next begins after attemptPause.
const attemptTimeout, attemptPause = time.Minute, 2 * time.Second

// Release is what the chart passes to the job, as JSON.
type Release struct {
	// Name begins the names of the Secrets.
	Name string
	// CertManager says that it, not the job, makes the authority.
	CertManager bool
	// Admin is the host:port of the admin API, XDS those of the servers' xDS ports.
	Admin  string
	XDS    []string
	Groups map[string]Group // by id
	// Metrics enables the Secret NAME-metrics, with which Prometheus scrapes the servers.
	Metrics bool
	// Gate identifies the release's image. Once the servers are upgraded, the job adds the key
	// upgraded-GATE to each group's Secret. Envoy and controller pods of that image wait for it.
	Gate string
}

// Group is a group of the release.
type Group struct {
	Ingress  bool
	ImageTag string
	// Direct is set if the controller will remove trusted proxies and PROXY protocol from the settings.
	Direct bool
}

// Setup tries until it has succeeded or ctx ends: the servers start only after its first part.
func (r Release) Setup(ctx context.Context, secrets *Secrets, logger *slog.Logger) error {
	pause := time.NewTicker(attemptPause)
	defer pause.Stop()
	for {
		err := r.attempt(ctx, secrets, logger)
		if err == nil {
			logger.Info("the release is set up", "groups", len(r.Groups))
			return nil
		}
		logger.Warn("the release is not set up yet", "error", err)
		select {
		case <-ctx.Done():
			return err
		case <-pause.C:
		}
	}
}

// step sets up one thing for a group, and returns what to add to the group's Secret.
type step func(ctx context.Context, conn *grpc.ClientConn, id string, has data) (data, error)

func (r Release) attempt(ctx context.Context, secrets *Secrets, logger *slog.Logger) error {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	authority, err := secrets.add(ctx, r.Name+"-authority", r.authority)
	if err != nil {
		return err
	}
	keys, err := secrets.add(ctx, r.Name+"-keys", serverKeys)
	if err != nil {
		return err
	}
	conn, err := endpoints.Endpoint(r.Admin).Dial(new(names.Resolver), grpc.WithTransportCredentials(credentials.NewTLS(trusting(authority["tls.crt"]))))
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx = withKey(ctx, keys["api-key"])
	if err := removeLostServers(ctx, conn, logger); err != nil {
		return err
	}
	if err := r.eachGroup(ctx, conn, secrets, forgetRegistration); err != nil {
		return err
	}
	if r.Metrics {
		if _, err := secrets.add(ctx, r.Name+"-metrics", func(has data) (data, error) {
			key, err := metricsKey(ctx, conn, has["api-key"])
			return data{"api-key": key, "ca.crt": authority["tls.crt"]}, err
		}); err != nil {
			return fmt.Errorf("the API key for metrics: %w", err)
		}
	}
	return r.eachGroup(ctx, conn, secrets, r.group, r.controllerKey, r.joinToken, r.gate)
}

// eachGroup finishes a step for all groups before it begins the next.
func (r Release) eachGroup(ctx context.Context, conn *grpc.ClientConn, secrets *Secrets, steps ...step) error {
	for _, step := range steps {
		for id := range r.Groups {
			if _, err := secrets.add(ctx, r.Name+"-group-"+id, func(has data) (data, error) { return step(ctx, conn, id, has) }); err != nil {
				return fmt.Errorf("group %s: %w", id, err)
			}
		}
	}
	return nil
}

// withKey returns a context whose calls use an API key, instead of any that ctx has.
func withKey(ctx context.Context, key []byte) context.Context {
	return metadata.NewOutgoingContext(ctx, metadata.Pairs("x-api-key", string(key)))
}
