package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/test/e2e/ports"
)

// member is one server of a cluster that is run from the command line.
type member struct {
	id, admin string
	said      *lines
	stop      func() int
}

// testCluster is servers that share an API key.
type testCluster struct {
	t       *testing.T
	dir     string
	vars    map[string]string // all addresses, and the key
	members map[string]member
	flags   []string // of every server
}

// withSteadyLeader adds timeouts with which a busy machine causes no election. The flags take precedence.
func withSteadyLeader(flags ...string) []string {
	return append([]string{"--heartbeat-timeout", "2s", "--election-timeout", "2s", "--leader-lease", "2s"}, flags...)
}

// startCluster starts so many servers, with a steady leader, and waits until all have a vote.
func startCluster(t *testing.T, servers int, flags ...string) *testCluster {
	t.Helper()
	c := &testCluster{t: t, dir: t.TempDir(), vars: map[string]string{}, members: map[string]member{}}
	c.flags = withSteadyLeader(flags...)
	for i := range servers {
		id := string(rune('a' + i))
		if i == 0 {
			c.start(id, "--bootstrap")
			continue
		}
		c.start(id, "--servers", c.peers("a")[0].Address)
	}
	c.voters(servers)
	return c
}

func (c *testCluster) start(id string, args ...string) {
	c.t.Helper()
	if id != "a" {
		args = append(args, "--api-keys-file", "a/api-keys.json") // which a has made
	}
	// The admin port is reserved: commands still dial it after the server stops, and must not reach another test's.
	args = append([]string{"server", "--server-id", id, "--data-dir", id, "--insecure", "--log-level", "error",
		"--admin-addr", ports.Addr(c.t), "--xds-addr", "127.0.0.1:0", "--raft-addr", ports.Addr(c.t), "--promote-after", "200ms"}, slices.Concat(c.flags, args)...)
	_, said, stop := background(c.t, c.dir, nil, args...)
	if _, ok := c.vars["MUSTER_API_KEY"]; !ok {
		c.vars["MUSTER_API_KEY"] = said.firstKey(c.t)
	}
	c.members[id] = member{id, said.await(c.t, `admin on (\S+),`)[1], said, stop}
	var addrs []string
	for _, m := range c.members {
		addrs = append(addrs, m.admin)
	}
	c.vars["MUSTER_ADDR"] = strings.Join(addrs, ",")
	if !slices.Contains(args, "--servers") {
		return
	}
	c.eventually(id+" is a member", func() bool {
		return slices.ContainsFunc(c.peers(id), func(p peerJSON) bool { return p.ID == id })
	})
}

func (c *testCluster) eventually(what string, ok func() bool) {
	c.t.Helper()
	for deadline := time.Now().Add(time.Minute); !ok(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			c.t.Fatalf("waited in vain: %s", what)
		}
	}
}

// muster runs a command that must succeed and returns what it wrote to stdout.
func (c *testCluster) muster(args ...string) string {
	c.t.Helper()
	code, out, said := run(c.t, c.dir, c.vars, args...)
	if code != 0 {
		c.t.Fatalf("muster %s: %d\n%s%s", strings.Join(args, " "), code, out, said)
	}
	return out
}

// prints waits until a command prints a text n times. One run is not enough for the state of servers,
// because one that takes a second to respond is shown as unreachable.
func (c *testCluster) prints(n int, text string, args ...string) {
	c.t.Helper()
	c.eventually(fmt.Sprintf("muster %s prints %q %d times", strings.Join(args, " "), text, n), func() bool {
		return strings.Count(c.muster(args...), text) == n
	})
}

// fails runs a command that must exit with a code and returns what it said.
func (c *testCluster) fails(want int, args ...string) string {
	c.t.Helper()
	code, out, said := run(c.t, c.dir, c.vars, args...)
	if code != want {
		c.t.Fatalf("muster %s: %d, want %d\n%s%s", strings.Join(args, " "), code, want, out, said)
	}
	return said
}

type peerJSON struct {
	ID      string `json:"id"`
	Address string `json:"address"`
	Leader  bool   `json:"leader"`
	Voter   bool   `json:"voter"`
}

// peers asks one server.
func (c *testCluster) peers(id string) []peerJSON {
	c.t.Helper()
	out := c.muster("cluster", "peers", "-o", "json", "--addr", c.members[id].admin)
	var peers []peerJSON
	if err := json.Unmarshal([]byte(out), &peers); err != nil {
		c.t.Fatalf("%v in %s", err, out)
	}
	return peers
}

func (c *testCluster) voters(n int) {
	c.t.Helper()
	c.eventually(fmt.Sprintf("%d servers have a vote", n), func() bool {
		voters := 0
		for _, p := range c.peers("a") {
			if p.Voter {
				voters++
			}
		}
		return voters == n
	})
}

func (c *testCluster) leader() string {
	c.t.Helper()
	leader := ""
	c.eventually("there is a leader", func() bool {
		for _, p := range c.peers("a") {
			if p.Leader {
				leader = p.ID
			}
		}
		return leader != ""
	})
	return leader
}

func (c *testCluster) epoch() uint64 {
	c.t.Helper()
	var st struct {
		Epoch uint64 `json:"epoch"`
	}
	out := c.muster("cluster", "status", "-o", "json")
	if err := json.Unmarshal([]byte(out), &st); err != nil {
		c.t.Fatalf("%v in %s", err, out)
	}
	return st.Epoch
}

func (c *testCluster) write(name, text string) {
	c.t.Helper()
	if err := os.WriteFile(filepath.Join(c.dir, name), []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
}

func TestCluster_JoinTransferRemove(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	for id := range c.members {
		c.eventually(id+" knows the three", func() bool {
			peers := c.peers(id)
			return len(peers) == 3 && peers[0].ID == "a" && peers[0].Address != "" && peers[2].Voter
		})
	}
	c.prints(1, "ID", "cluster", "peers")
	c.prints(3, "READY", "cluster", "peers")
	c.prints(1, "3 voters; 1 may fail", "cluster", "status")

	next := map[string]string{"a": "b", "b": "c", "c": "a"}[c.leader()]
	// On a busy machine leadership may be lost again at once.
	c.eventually(next+" leads", func() bool {
		return c.muster("cluster", "transfer-leader", next) == "server/"+next+" is the leader\n" && c.leader() == next
	})
	if said := c.fails(cmdline.ExitNotFound, "cluster", "transfer-leader", "nobody"); !strings.Contains(said, "nobody") {
		t.Errorf("transfer to nobody: %s", said)
	}
	c.muster("cluster", "transfer-leader")

	if said := c.fails(cmdline.ExitInvalid, "cluster", "remove", "c"); !strings.Contains(said, "without confirmation") || !strings.Contains(said, "2 voters remain") {
		t.Errorf("remove without --yes: %s", said)
	}
	if said := c.fails(cmdline.ExitNotFound, "cluster", "remove", "nobody", "--yes"); !strings.Contains(said, "muster cluster peers") {
		t.Errorf("remove nobody: %s", said)
	}
	// With b away, only a would be left of a and b.
	if code := c.members["b"].stop(); code != 0 {
		t.Fatalf("b: %d\n%s", code, c.members["b"].said)
	}
	if said := c.members["b"].said.String(); strings.Contains(said, "level=ERROR") {
		t.Errorf("a clean stop logs errors:\n%s", said)
	}
	if said := c.fails(cmdline.ExitConflict, "cluster", "remove", "c", "--yes"); !strings.Contains(said, "only 1 of 2 voters") || !strings.Contains(said, "--force") {
		t.Errorf("remove that costs the quorum: %s", said)
	}
	if out := c.muster("cluster", "remove", "b", "--yes"); out != "server/b removed\n" {
		t.Errorf("remove: %s", out)
	}
	c.voters(2)

	// A server that was started without being told of a cluster joins by hand.
	c.start("d")
	if said := c.fails(cmdline.ExitInvalid, "cluster", "join", "127.0.0.1:1"); !strings.Contains(said, "only one server can join") {
		t.Errorf("join with several addresses: %s", said)
	}
	c.muster("cluster", "join", c.peers("a")[0].Address, "--addr", c.members["d"].admin)
	c.voters(3)
}

func TestSnapshot_SaveAndRestore(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	c.muster("group", "create", "default")
	c.write("one.yaml", "consumers:\n- username: kept\n")
	c.write("two.yaml", "consumers:\n- username: late\n")
	c.muster("apply", "-f", "one.yaml")
	if out := c.muster("backup", "save", "--plaintext", "a.snap"); !strings.Contains(out, "1 group, 1 resource of epoch 1") {
		t.Errorf("save: %s", out)
	}
	file := filepath.Join(c.dir, "a.snap")
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the backup is %v, %v", info, err)
	}
	if said := c.fails(cmdline.ExitConflict, "backup", "save", "--plaintext", "a.snap"); !strings.Contains(said, "--overwrite") {
		t.Errorf("save over a file: %s", said)
	}
	c.muster("backup", "save", "--plaintext", "a.snap", "--overwrite")
	good, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	// The checksum leaves out the audit records, to which each save adds one.
	c.write("stdout.snap", c.muster("backup", "save", "--plaintext", "-"))
	checksum := regexp.MustCompile(`checksum +\w{64}`)
	if got, want := c.muster("backup", "inspect", "stdout.snap"), c.muster("backup", "inspect", "a.snap"); !checksum.MatchString(got) || checksum.FindString(got) != checksum.FindString(want) {
		t.Errorf("saved to stdout:\n%s\nsaved to a file:\n%s", got, want)
	}
	if out := c.muster("backup", "inspect", "a.snap"); !strings.Contains(out, "checksum") || !regexp.MustCompile(`(?m)^default +default +r1 +1 +20\d\d-`).MatchString(out) {
		t.Errorf("inspect: %s", out)
	}
	// A save that fails leaves nothing behind.
	c.fails(cmdline.ExitInvalid, "backup", "save", "--plaintext", "nowhere/a.snap")
	c.muster("apply", "-f", "two.yaml")

	for name, data := range map[string][]byte{
		"cut.snap":   good[:len(good)-7],
		"bit.snap":   bytes.Replace(good, []byte("kept"), []byte("kepu"), 1),
		"other.snap": []byte("PK\x03\x04"),
		"empty.snap": nil,
		"long.snap":  append(bytes.Clone(good), 0),
	} {
		c.write(name, string(data))
		c.fails(cmdline.ExitInvalid, "backup", "inspect", name)
		c.fails(cmdline.ExitInvalid, "backup", "restore", name, "--yes")
	}
	if got := c.epoch(); got != 1 {
		t.Fatalf("a refused restore made epoch %d", got)
	}
	c.muster("get", "consumer/late")
	if said := c.fails(cmdline.ExitInvalid, "backup", "restore", "a.snap"); !strings.Contains(said, "without confirmation") || !strings.Contains(said, "epoch 1") {
		t.Errorf("restore without --yes: %s", said)
	}

	if out := c.muster("backup", "restore", "a.snap", "--yes"); out != "restored 1 group, 1 resource; the epoch is now 2\n" {
		t.Errorf("restore: %s", out)
	}
	c.muster("get", "consumer/kept")
	c.fails(cmdline.ExitNotFound, "get", "consumer/late")
	if got := c.epoch(); got != 2 {
		t.Errorf("epoch %d after a restore", got)
	}
	c.muster("apply", "-f", "two.yaml")

	fresh := startCluster(t, 1)
	fresh.write("a.snap", string(good))
	fresh.muster("backup", "restore", "a.snap", "--yes")
	fresh.muster("get", "consumer/kept")
	if got := fresh.epoch(); got < 2 {
		t.Errorf("epoch %d in a fresh cluster, the backup is of epoch 1", got)
	}
	left, err := filepath.Glob(filepath.Join(c.dir, ".*.snap*"))
	if err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

func TestServers_FindsOneThatCanServe(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	c.muster("group", "create", "default")
	c.write("one.yaml", "consumers:\n- username: kept\n")
	// One that is not there at all, one that belongs to no cluster, then the rest.
	c.start("lonely", "--heartbeat-timeout", "1h", "--election-timeout", "1h") // it never gives up waiting for a leader
	c.vars["MUSTER_ADDR"] = strings.Join([]string{"127.0.0.1:1", c.members["lonely"].admin, c.members["a"].admin, c.members["b"].admin}, ",")
	c.muster("apply", "-f", "one.yaml", "--request-timeout", "1h")
	c.muster("get", "consumer/kept", "--request-timeout", "1h")
	// What only one with a leader can tell is asked of one.
	c.muster("backup", "save", "--plaintext", "a.snap")
	if out := c.muster("backup", "save", "--plaintext", "-"); len(out) == 0 {
		t.Error("nothing was saved")
	}
	c.prints(3, "READY", "cluster", "peers")
	c.prints(1, "3 voters; 1 may fail", "cluster", "status")
}

func TestClusterPeers_NamesServersToJoin(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	_, said, _ := background(t, dir, nil, "server", "--server-id", "a", "--data-dir", "a", "--insecure", "--bootstrap",
		"--servers", "127.0.0.1:1", "--admin-addr", "127.0.0.1:0", "--xds-addr", "127.0.0.1:0", "--raft-addr", "127.0.0.1:0")
	vars := map[string]string{"MUSTER_API_KEY": said.firstKey(t), "MUSTER_ADDR": said.await(t, `admin on (\S+),`)[1]}
	for range 600 {
		code, _, peers := run(t, dir, vars, "cluster", "peers")
		if code == 0 && strings.Contains(peers, "keeps trying to join") && strings.Contains(peers, "\n  127.0.0.1:1: ") {
			return
		}
		t.Logf("cluster peers: %d\n%s", code, peers)
		time.Sleep(100 * time.Millisecond)
	}
	t.Error("it does not say whom it asks")
}

func TestServers_IgnoresRemovedServer(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	c.muster("group", "create", "default")
	gone := map[string]string{"a": "b", "b": "c", "c": "a"}[c.leader()]
	c.muster("cluster", "remove", gone, "--yes")
	addrs := []string{c.members[gone].admin}
	for id, m := range c.members {
		if id != gone {
			addrs = append(addrs, m.admin)
		}
	}
	c.vars["MUSTER_ADDR"] = strings.Join(addrs, ",")
	// It may take itself for a follower for as long as a heartbeat is awaited.
	c.eventually("the others are asked", func() bool {
		return !strings.Contains(c.muster("cluster", "peers"), addrs[0]) &&
			strings.Contains(c.muster("cluster", "status"), "2 voters; 0 may fail")
	})
	began := time.Now()
	c.muster("backup", "save", "--plaintext", "a.snap")
	c.muster("group", "get", "default")
	if took := time.Since(began); *timed && took > 20*time.Second { // after which the removed one would give up
		t.Errorf("that took %s", took)
	}
}

func TestCluster_CommandsWithoutAMajority(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, "--heartbeat-timeout", "500ms", "--leader-lease", "500ms") // a server gives up after five seconds
	c.muster("group", "create", "default")
	c.write("one.yaml", "consumers:\n- username: kept\n")
	c.members["b"].stop()
	c.prints(1, "3 voters, 2 reachable; 0 may fail", "cluster", "status")
	c.members["c"].stop()
	c.eventually("there is no leader", func() bool {
		return strings.Contains(c.muster("cluster", "status"), "3 voters, 1 reachable; NO QUORUM")
	})
	for _, args := range [][]string{{"apply", "-f", "one.yaml"}, {"group", "list"}, {"backup", "save", "--plaintext", "a.snap"}} {
		said := c.fails(cmdline.ExitUnavailable, append(args, "--request-timeout", "1h")...) // it must not wait for that
		if !strings.Contains(said, "there is no leader: 1 of 3 voters is reachable") || !strings.Contains(said, "muster cluster peers") {
			t.Errorf("%s:\n%s", args, said)
		}
	}
	c.muster("backup", "save", "--plaintext", "stale.snap", "--stale")
	for _, out := range []string{c.muster("backup", "inspect", "stale.snap"), c.muster("dump", "--stale")} {
		if !strings.Contains(out, "without a quorum") || !strings.Contains(out, "default") {
			t.Errorf("it lacks the mark or the group:\n%s", out)
		}
	}
	// Without waiting, the command says what is missing.
	if said := c.fails(cmdline.ExitTimeout, "backup", "save", "--plaintext", "a.snap", "--request-timeout", "1ns"); !strings.Contains(said, "no response within 1ns") {
		t.Errorf("a short time:\n%s", said)
	}
}

// The runbook of docs/on-call/recovery.md, "Recovering from quorum loss".
func TestCluster_RecoveryFromPeersFile(t *testing.T) {
	t.Parallel()
	c := &testCluster{t: t, dir: t.TempDir(), vars: map[string]string{}, members: map[string]member{}}
	addr := ports.Addr(t)
	c.start("a", "--bootstrap", "--raft-addr", addr)
	c.start("b", "--servers", addr)
	c.start("d", "--servers", addr)
	c.voters(3)
	c.muster("group", "create", "default")
	c.write("one.yaml", "consumers:\n- username: kept\n")
	c.muster("apply", "-f", "one.yaml")
	for _, m := range c.members {
		m.stop()
	}
	file := filepath.Join(c.dir, "a", "raft", "peers.json")
	if err := os.WriteFile(file, fmt.Appendf(nil, `[{"id": "a", "address": %q, "non_voter": false}]`, addr), 0o600); err != nil {
		t.Fatal(err)
	}
	c.members = map[string]member{}
	c.start("a", "--bootstrap", "--raft-addr", addr)
	c.muster("get", "consumer/kept")
	if got := c.epoch(); got != 2 {
		t.Errorf("epoch %d after a recovery", got)
	}
	if peers := c.peers("a"); len(peers) != 1 || !peers[0].Leader {
		t.Errorf("peers %+v", peers)
	}
	if _, err := os.Stat(file + ".done"); err != nil {
		t.Error(err)
	}
	c.start("e", "--servers", addr)
	c.voters(2)
}
