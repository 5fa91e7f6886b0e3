package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
)

func TestRollout_ABlockedWriteWaitsButItsUrgentPartDoesNot(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 1)
	s.write("ann.yaml", withACredential)
	s.muster("apply", "ann.yaml")
	s.muster("group", "update", "default", "--rollout", "site=0:approve")
	s.says(0, "apply b.yaml", "rollout 3 started")
	s.says(1, "diff c.yaml", `"b" → "c"`)

	s.write("other.yaml", "routes: [{id: other, uris: [/other], plugins: {mocking: {response_example: x}}}]\n")
	s.says(cmdline.ExitConflict, "apply other.yaml", "rollout 3 is still running")
	s.says(cmdline.ExitConflict, "sync b.yaml other.yaml --yes", "consumer/ann deleted")
	s.fails(cmdline.ExitNotFound, "get", "consumer/ann")

	_, said, _ := background(t, s.dir, s.vars, "apply", "other.yaml", "--wait")
	said.await(t, `Waiting for rollout 3 to end`)
	s.muster("rollout", "abort")
	said.await(t, `waiting for approval`)
	s.shows("rollout status", "route/other")
	s.serves("aaaa")
}

func TestRollout_AWatchReplacesItAndEndsItWhenFilesGoBack(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 1)
	commit := func(version string) {
		s.write("live.yaml", "routes: [{name: shop, uris: [/], plugins: {mocking: {response_example: "+version+"}}}]\n")
	}
	commit("b")
	background(t, s.dir, s.vars, strings.Fields("sync live.yaml --watch --wait --rollout site=0:approve,site=1:approve")...)
	s.serves("baaa")
	s.muster("rollout", "approve")
	s.serves("bbaa")
	commit("c")
	s.serves("caaa")
	s.says(0, "rollout status 2", "replaced by rollout")
	commit("a")
	s.serves("aaaa")
	s.shows("rollout status", "aborted", "changed back")
}

func TestRollout_NowReachesWhatAReplacedOneDeleted(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 1)
	s.write("other.yaml", "routes: [{id: other, uris: [/other], plugins: {mocking: {response_example: x}}}]\n")
	s.muster("apply", "other.yaml")
	s.says(0, "sync b.yaml --yes"+oneCanary, "rollout 3 started")
	s.says(0, "apply c.yaml"+oneCanary, "rollout 4 started")
	s.says(cmdline.ExitConflict, "rollback --to r3 --yes", "roll back to revision 2")
	s.says(0, "delete route/other --now --yes", "route/other deleted")
	s.serves("aaaa")
}

func TestRollout_AWatchRepairsOtherObjectsAfterARevert(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 1)
	s.write("ann.yaml", withACredential)
	_, said, _ := background(t, s.dir, s.vars, strings.Fields("sync b.yaml ann.yaml --watch"+oneCanary)...)
	s.serves("baaa")
	s.muster("rollout", "abort")
	said.await(t, `Not syncing again`)
	s.muster("delete", "consumer/ann", "--yes")
	s.shows("get consumers", "ann")
	s.shows("rollout status", "2, aborted")
}

func TestRollout_AWatchRecognizesARevertedChangeByItsContent(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 1)
	route := func(id, path, body string) {
		s.write("config/"+id+".yaml", fmt.Sprintf("routes: [{name: %s, uris: [%s], plugins: {mocking: {response_example: %s}}}]\n", id, path, body))
	}
	if err := os.Mkdir(filepath.Join(s.dir, "config"), 0o700); err != nil {
		t.Fatal(err)
	}
	route("shop", "/", "b")
	route("innocent", "/innocent", "x")
	_, said, _ := background(t, s.dir, s.vars, strings.Fields("sync config --watch"+oneCanary)...)
	s.serves("baaa")
	s.muster("rollout", "abort")
	said.await(t, `Not syncing again.*an edit of route/innocent, route/shop`)

	route("shop", "/", "'b'") // other bytes, the same object
	said.await(t, `(?s)(Not syncing again.*){2}`)
	s.shows("rollout status", "2, aborted")

	route("unrelated", "/unrelated", "x")
	s.shows("rollout status", "4, running", "route/unrelated")
	s.serves("aaaa")
	s.fails(cmdline.ExitNotFound, "get", "route/innocent")

	// A second revert does not release the first one, and the repair of one object retries those reverted with it.
	s.muster("rollout", "abort")
	said.await(t, `an edit of route/unrelated`)
	s.shows("rollout status", "4, aborted")
	route("shop", "/", "c")
	s.serves("caaa")
	s.shows("rollout status", "6, running", "route/innocent")
	s.fails(cmdline.ExitNotFound, "get", "route/unrelated")
}

func TestRollout_AWatchDeletesNothingThatARevertedObjectNeeds(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 1)
	files := func(services, used string) {
		s.write("live.yaml", "services: ["+services+"]\nroutes: [{name: shop, uris: [/], service_id: "+used+"}]\n")
	}
	const a, b = "{id: a, plugins: {mocking: {response_example: a}}}", "{id: b, plugins: {mocking: {response_example: b}}}"
	files(a+", "+b, "a")
	s.muster("sync", "live.yaml", "--yes")
	files(a+", "+b, "b")
	_, said, _ := background(t, s.dir, s.vars, strings.Fields("sync live.yaml --watch"+oneCanary)...)
	s.serves("baaa")
	s.muster("rollout", "abort")
	said.await(t, `Not syncing again`)
	files(b+", {id: c, plugins: {mocking: {response_example: c}}}", "b")
	s.shows("rollout status", "running", "service/c")
	s.muster("get", "service/a")
	s.muster("get", "route/shop")
}

func TestRollout_ARevertedChangeOfAWatchBlocksNoRevocation(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 1)
	const shop, service = "{name: shop, uris: [/], plugins: {mocking: {response_example: a}}}", "services: [{id: new, plugins: {mocking: {response_example: b}}}]\n"
	files := func(routes, consumers string) {
		s.write("live.yaml", service+"routes: ["+routes+"]\nconsumers: ["+consumers+"]\n")
	}
	s.write("ann.yaml", "consumers: [{username: ann}, {username: bob}]\n")
	s.muster("apply", "ann.yaml")
	files(shop, "{username: ann}")
	_, said, _ := background(t, s.dir, s.vars, strings.Fields("sync live.yaml --watch"+oneCanary)...)
	s.shows("rollout status", "3, running", "service/new")
	s.muster("rollback", "--to", "2", "--yes", "--with-credentials") // ends the rollout, and brings bob back
	said.await(t, `Not syncing again.*an edit of service/new;`)
	s.shows("history", "r5")
	s.fails(cmdline.ExitNotFound, "get", "consumer/bob")

	files(shop+", {id: user, uris: [/user], service_id: new}", "{username: cy}")
	said.await(t, `Also not syncing what depends on it: route/user`)
	s.shows("get consumers", "cy")
	s.fails(cmdline.ExitNotFound, "get", "consumer/ann")
}

func TestRollout_APromotionThatWaitsKeepsItsSource(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 1)
	route := func(id string) string {
		s.write(id+".yaml", "routes: [{id: "+id+", uris: [/"+id+"], plugins: {mocking: {response_example: x}}}]\n")
		return id + ".yaml"
	}
	s.muster("group", "create", "staging")
	s.muster("apply", route("tested"), "-g", "staging")
	s.says(0, "apply b.yaml"+oneCanary, "rollout 2 started")
	_, said, _ := background(t, s.dir, s.vars, strings.Fields("promote --from staging --to default --yes --wait"+oneCanary)...)
	said.await(t, `(?s)\+ route/tested.*Waiting for rollout 2 to end`)
	s.muster("apply", route("later"), "-g", "staging")
	s.muster("rollout", "abort")
	said.await(t, `waiting for approval`)
	s.fails(cmdline.ExitNotFound, "get", "route/later")
}
