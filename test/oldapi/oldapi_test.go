//lint:file-ignore SA1019 The deprecated names are what is tested.

//nolint:staticcheck // The deprecated names are what is tested.
package oldapi

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc"

	"github.com/musterhq/muster/cmd/muster/bootstrap"
	"github.com/musterhq/muster/cmd/muster/drill"
	"github.com/musterhq/muster/dataplane"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/downstream"
	"github.com/musterhq/muster/server/snapshot"
)

func TestConstants(t *testing.T) {
	const prefix = "type.googleapis.com/"
	for got, want := range map[string]string{
		bootstrap.MetadataCluster:      "muster.xds_cluster",
		bootstrap.MetadataGroup:        "muster.group",
		bootstrap.MetadataListen:       "muster.listen",
		compile.ClusterType:            prefix + "envoy.config.cluster.v3.Cluster",
		compile.EndpointType:           prefix + "envoy.config.endpoint.v3.ClusterLoadAssignment",
		compile.ExtensionConfigType:    prefix + "envoy.config.core.v3.TypedExtensionConfig",
		compile.ListenerType:           prefix + "envoy.config.listener.v3.Listener",
		compile.RouteConfigurationType: prefix + "envoy.config.route.v3.RouteConfiguration",
		compile.SecretType:             prefix + "envoy.extensions.transport_sockets.tls.v3.Secret",
		compile.VirtualHostType:        prefix + "envoy.config.route.v3.VirtualHost",
		compile.RouteKeyHeader:         "x-muster-route-key",
		snapshot.ManifestType:          prefix + "muster.v1.Manifest",
		snapshot.RelayType:             prefix + "muster.v1.Relayed",
		snapshot.ResumeName:            "*",
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestSnapshot(t *testing.T) {
	const content = "0123456789abcdefghijklmnopqrstuv"
	want := snapshot.Version{Epoch: 2, Revision: 7}
	if v, got, ok := snapshot.ParseVersion("2.7." + content); !ok || v != want || got != content {
		t.Errorf("ParseVersion = %v, %q, %v", v, got, ok)
	}
	if v, ok := snapshot.ParseRevision("2.7"); !ok || v != want {
		t.Errorf("ParseRevision = %v, %v", v, ok)
	}
	if b := (snapshot.Digest{5}).Bytes(); len(b) != 32 || b[31] != 5 {
		t.Errorf("Digest.Bytes = %x", b)
	}
}

func TestDownstream(t *testing.T) {
	var groups downstream.Groups
	server := grpc.NewServer()
	defer server.Stop()
	downstream.New(downstream.Config{Groups: groups}).Register(server)
	if _, found := server.GetServiceInfo()["muster.v1.RelayService"]; !found {
		t.Error("RelayService is not registered")
	}
	if g := (&musterv1.RelayedGroup{Id: "g"}); !downstream.Wanted(g, []string{"g"}, nil) || downstream.Wanted(g, []string{"h"}, nil) {
		t.Error("Wanted does not select by id")
	}
}

type emptyStore struct{ dataplane.ObjectStore }

func (emptyStore) List(context.Context, string) ([]dataplane.Object, error) { return nil, nil }

func (emptyStore) Get(context.Context, string) ([]byte, error) { return nil, dataplane.ErrNoObject }

func TestDrill(t *testing.T) {
	home, err := dataplane.NewSecondHome(dataplane.SecondHomeConfig{Store: emptyStore{}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := drill.Run(t.Context(), drill.Config{Home: home, Group: "g"}); !errors.Is(err, drill.ErrNothing) {
		t.Errorf("got %v, want %v", err, drill.ErrNothing)
	}
}
