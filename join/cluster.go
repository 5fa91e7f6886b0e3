package join

import (
	"cmp"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// storedCluster is the content of clusterFile.
type storedCluster struct {
	// Configured are the addresses from the token or the flags. They may be load balancers or relays.
	Configured []string `json:"configured"`
	// Learned are the addresses of the cluster's servers, by id.
	Learned map[string]string `json:"learned,omitempty"`
	// Version is that of the trusted CAs, and Issued the one under which the certificate was issued.
	Version uint64 `json:"authorities_version,omitempty"`
	Issued  uint64 `json:"certificate_version,omitempty"`
}

// readCluster returns the zero value if the file is missing or damaged: the servers send it all again.
func readCluster(dir string) (c storedCluster) {
	data, err := os.ReadFile(filepath.Join(dir, clusterFile))
	if err != nil || json.Unmarshal(data, &c) != nil {
		return storedCluster{}
	}
	return c
}

func (c storedCluster) save(dir string) error {
	data, err := json.Marshal(c)
	if err == nil {
		err = replace(filepath.Join(dir, clusterFile), append(data, '\n'))
	}
	if err != nil {
		return fmt.Errorf("save the addresses of the servers: %w", err)
	}
	return nil
}

// configuredWith returns c with other configured addresses, if there are any. It drops the learned ones if
// the operator may have moved the process to relays or to another cluster.
func (c storedCluster) configuredWith(addresses []string) storedCluster {
	if len(addresses) == 0 {
		return c
	}
	listed := func(a string) bool { return slices.Contains(addresses, a) }
	removed := slices.ContainsFunc(c.Configured, func(a string) bool { return !listed(a) })
	if removed && !slices.ContainsFunc(slices.Collect(maps.Values(c.Learned)), listed) {
		c.Learned = nil
	}
	c.Configured = slices.Clone(addresses)
	return c
}

// withServers returns c with the members that a peer named. A member whose address the peer does not know
// keeps the one that it had. The members that a relay names are ignored, so that a site stays with its relays.
func (c storedCluster) withServers(members []*musterv1.ClusterServer, from *peer.Peer) storedCluster {
	if len(members) == 0 || !isServer(from) {
		return c
	}
	learned := map[string]string{}
	for _, m := range members {
		address := m.GetXdsAddress()
		if isLoopback(address) && !isLoopback(from.Addr.String()) {
			address = ""
		}
		if address = cmp.Or(address, c.Learned[m.GetId()]); address != "" {
			learned[m.GetId()] = address
		}
	}
	c.Learned = learned
	return c
}

// addresses returns the configured addresses, then the other learned ones.
func (c storedCluster) addresses() []string {
	all := slices.Clone(c.Configured)
	for _, id := range slices.Sorted(maps.Keys(c.Learned)) {
		if !slices.Contains(all, c.Learned[id]) {
			all = append(all, c.Learned[id])
		}
	}
	return all
}

func chainOf(p *peer.Peer) []*x509.Certificate {
	info, _ := p.AuthInfo.(credentials.TLSInfo)
	return info.State.PeerCertificates
}

func isServer(p *peer.Peer) bool {
	chain := chainOf(p)
	if len(chain) == 0 {
		return false
	}
	s, err := subjectOf(chain[0])
	return err == nil && s.Role == musterv1.JoinRole_JOIN_ROLE_SERVER
}

func isLoopback(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip, _ := netip.ParseAddr(host) // a name is the zero address
	return ip.IsLoopback() || host == "localhost"
}

// setCluster requires k.mu.
func (k *Keeper) setCluster(c storedCluster) {
	addresses := c.addresses()
	k.cluster = c
	if old := k.servers.Swap(&addresses); old != nil && !slices.Equal(*old, addresses) {
		k.cfg.Logger.Info("learned the addresses of the servers", "servers", addresses)
	}
}

// boundedVersion returns the version of the sender's CAs, which is a time, but none far in the future: a
// server with a wrong clock must not make the process ignore the changes after a restore.
func boundedVersion(info *musterv1.ClusterInfo) uint64 {
	return min(info.GetAuthoritiesVersion(), uint64(time.Now().Add(clockSkew).UnixNano()))
}

// adopt puts a new certificate to use, with what its sender said about the cluster. With anew, for a
// new token, that replaces all that the Keeper has learned: the token may be for another cluster.
func (k *Keeper) adopt(id *Identity, info *musterv1.ClusterInfo, from *peer.Peer, anew bool) (err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	c := k.cluster
	switch old := k.Identity(); {
	case anew:
		c.Learned, c.Version, k.latest = nil, boundedVersion(info), nil
	case old != nil && info.GetAuthoritiesVersion() < c.Version: // a stale server must not undo a rotation
		if id, err = parse(id.identity, old.authorities); err != nil {
			return err
		}
	default:
		c.Version = boundedVersion(info)
	}
	if c.Issued = info.GetAuthoritiesVersion(); c.Issued >= c.Version {
		k.early = time.Time{}
	}
	k.setCluster(c.withServers(info.GetServers(), from))
	k.schedule(id)
	return k.use(id)
}

// learn applies what a server or relay sent on its own. It ignores stale CAs, and a cluster that the
// process has left since it connected.
func (k *Keeper) learn(resp *musterv1.WatchClusterResponse, from *peer.Peer) (err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	id, info := k.Identity(), resp.GetCluster()
	if id == nil || !id.trustsAnyOf(info.GetAuthorities()) {
		return nil
	}
	c := k.cluster.withServers(info.GetServers(), from)
	if info.GetAuthoritiesVersion() >= c.Version {
		if id, err = parse(id.identity, info.GetAuthorities()); err != nil {
			return err
		}
		c.Version = boundedVersion(info)
		k.latest = &musterv1.WatchClusterResponse{
			Cluster: &musterv1.ClusterInfo{
				Authorities: info.GetAuthorities(), AuthoritiesVersion: info.GetAuthoritiesVersion(), AuthoritiesProof: info.GetAuthoritiesProof(),
			},
			RenewWithin: resp.GetRenewWithin(),
		}
		// Not for a lower version: a cluster that was rebuilt from its CA files could never satisfy the renewal.
		if k.early.IsZero() && c.Issued < info.GetAuthoritiesVersion() {
			within := min(resp.GetRenewWithin().AsDuration(), id.lifetime()/10)
			k.early = time.Now().Add(rand.N(max(within, 1)))
		}
	}
	k.setCluster(c)
	return k.use(id)
}

// Cluster returns what a relay passes on to its clients: the CAs that it received last, without the
// servers. It is nil before the first. It is shared; do not modify it.
func (k *Keeper) Cluster() *musterv1.WatchClusterResponse {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.latest
}
