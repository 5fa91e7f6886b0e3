package node

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func down(cluster, address string) *musterv1.DownNode {
	return &musterv1.DownNode{Cluster: cluster, Address: address, Reason: Active, Since: &timestamppb.Timestamp{Seconds: 1}}
}

func TestNext_ChangesOnlyWithTheNodes(t *testing.T) {
	first := NextHealth(nil, []*musterv1.DownNode{down("b", "10.0.0.1:80"), down("a", "10.0.0.1:80")}, time.Unix(10, 0))
	same := NextHealth(first, []*musterv1.DownNode{down("a", "10.0.0.1:80"), down("b", "10.0.0.1:80"), down("a", "10.0.0.1:80")}, time.Unix(20, 0))
	if !proto.Equal(first, same) {
		t.Errorf("%v became %v", first, same)
	}
	next := NextHealth(same, []*musterv1.DownNode{down("b", "10.0.0.1:80"), down("c", "10.0.0.1:80")}, time.Unix(30, 0)).GetDown()
	if len(next) != 2 || next[0].GetSince().GetSeconds() != 10 || next[1].GetSince().GetSeconds() != 30 {
		t.Errorf("got %v, want b since 10 and c since 30", next)
	}
}

func TestNext_FailuresPrecedeEmptyUpstreams(t *testing.T) {
	var empty []*musterv1.DownNode
	for i := range 1000 {
		empty = append(empty, down(fmt.Sprint(i), ""))
	}
	got := NextHealth(nil, append(empty, down("z", "10.0.0.1:80")), time.Unix(1, 0))
	if len(got.GetDown()) != maxDown || got.GetOmitted() != 1001-maxDown || got.GetDown()[0].GetCluster() != "z" {
		t.Errorf("got %v", got)
	}
}

func TestNext_ALargeUpstreamHidesNoOther(t *testing.T) {
	var nodes []*musterv1.DownNode
	for i := range 200 {
		nodes = append(nodes, down("a", fmt.Sprintf("10.0.0.%d:80", i)), down(fmt.Sprint("b", i), "10.0.1.1:80"))
	}
	SetHealthy(nodes, 1)
	dead := []*musterv1.DownNode{down("z", "10.0.2.1:80")}
	SetHealthy(dead, 0)
	got := SanitizeHealth(NextHealth(nil, append(nodes, dead...), time.Unix(1, 0))).GetDown()
	if last := got[len(got)-1]; len(got) != maxDown || got[1].GetCluster() == "a" || got[1].GetHealthyNodes() != 1 || last.GetCluster() != "z" || last.HealthyNodes == nil {
		t.Errorf("got %v", got)
	}
}

func TestSanitize_CountsWhatItDrops(t *testing.T) {
	if SanitizeHealth(nil) != nil {
		t.Error("an unknown health became known")
	}
	good := []*musterv1.DownNode{down("a", "[::1]:80"), down("a", "")}
	bad := []*musterv1.DownNode{
		down("a", ""), down("a", "name:80"), down("a", "[fe80::1%\x1b]:80"), down("\x1b[2J", ""), down(strings.Repeat("a", maxName+1), ""), {Cluster: "no time"},
	}
	got := SanitizeHealth(&musterv1.UpstreamHealth{Down: append(good, bad...), Omitted: 1})
	if want := (&musterv1.UpstreamHealth{Down: good, Omitted: uint32(1 + len(bad))}); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	many := &musterv1.UpstreamHealth{Omitted: math.MaxUint32}
	for i := range maxDown + 1 {
		many.Down = append(many.Down, down(fmt.Sprint(i), ""))
	}
	if got := SanitizeHealth(many); len(got.GetDown()) != maxDown || got.GetOmitted() != math.MaxUint32 {
		t.Errorf("%d nodes were kept and %d omitted", len(got.GetDown()), got.GetOmitted())
	}
}

func TestComplete_NamesWithoutAnAddressOutrankEmptyUpstreams(t *testing.T) {
	var nodes []*musterv1.DownNode
	for i := range maxDown {
		nodes = Complete(nodes, len(nodes), fmt.Sprint("empty", i), 0, nil)
	}
	nodes = Complete(nodes, len(nodes), "fine", 1, nil)
	nodes = Complete(nodes, len(nodes), "none", 0, []string{"a.test:80", "b.test:80"})
	nodes = Complete(nodes, len(nodes), "some", 2, []string{"a.test:80"})
	report := SanitizeHealth(NextHealth(nil, nodes, time.Unix(1, 0)))
	some, none := report.GetDown()[0], report.GetDown()[maxDown-1]
	if some.GetAddress() != "a.test:80" || some.GetHealthyNodes() != 2 || none.GetCluster() != "none" || none.GetAddress() != "" || report.GetOmitted() != 2 {
		t.Errorf("got %v and %v, with %d omitted", some, none, report.GetOmitted())
	}
}
