package raftfsm

import (
	"context"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/raftfsm/peer"
)

// TestSnapshotIsSentToResolvedAddress installs a snapshot over TCP, dialing the address that the follower's ID resolves
// to.
func TestSnapshotIsSentToResolvedAddress(t *testing.T) {
	from, to := endpoint(t, "leader"), endpoint(t, "follower")
	n := isolatedFollower(t)
	l := to.Serve(peer.Service{Kind: peer.Snapshot, Group: 7})
	served := make(chan struct{})
	go func() { n.group.ServeSnapshots(l); close(served) }()
	dial := DialSnapshots(from, 7, func(id raft.ServerID) raft.ServerAddress {
		if id == "follower" {
			return raft.ServerAddress(to.Addr().String())
		}
		return ""
	})
	if _, err := dial(context.Background(), "another", "nowhere"); err == nil {
		t.Fatal("dialing an unresolvable node succeeded")
	}
	conn, err := dial(context.Background(), "follower", "was elsewhere")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	o, stream := makeSnapshot(t, 9, 50, 8)
	if err := o.write(conn); err != nil {
		t.Fatal(err)
	}
	if v, err := readOfferReply(conn); err != nil || v.kind != replySend {
		t.Fatal(v, err)
	}
	if _, err := conn.Write(stream); err != nil {
		t.Fatal(err)
	}
	if v, err := readOfferReply(conn); err != nil || v.kind != replyHave || v.index != 50 {
		t.Fatal(v, err)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	<-served
}
