// Package fleet keeps a registry of data planes: which are connected, which revision each
// acknowledged, what it refused, and which change caused that.
//
// A [Registry] receives the events of the xDS server's sessions and the versions that are
// published. A data plane is
//
//	SYNCED   it acknowledged everything of the group's current revision
//	STALE    it is connected and has not done so; or it has a version that this control
//	         plane never had, and accepts nothing older
//	NACKED   it refuses the newest content of at least one resource
//	OFFLINE  it is not connected; its last state is remembered, and whether it
//	         stopped cleanly, was lost or is being rejected
//
// Its revision is the lowest of its xDS types', refused resources aside. An event costs O(1),
// lists and waits cost O(data planes of the group).
//
// Relays and servers exchange a [Report]. A data plane is listed singly, with a number, when it
// connects, refuses something or leaves. Its progress in between is reported in batches: one state
// and a bit set of numbers. The receiver stores a batch as it is and passes it on; a member takes
// its state when it is read. The protocol's message for a batch is [musterv1.Cohort], which has
// nothing to do with the cohort of a rollout.
//
// The registry starts no goroutine and reads no clock but Config.Now. Events hold the lock of
// one group for a short time and never wait for a reader.
package fleet
