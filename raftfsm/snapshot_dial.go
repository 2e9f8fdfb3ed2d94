package raftfsm

import (
	"context"
	"io"
	"net"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/raftfsm/peer"
)

// DialSnapshots returns a SnapshotDialer that connects through e. resolve works like NetworkOptions.Resolve.
func DialSnapshots(e *peer.Endpoint, group uint32, resolve func(raft.ServerID) raft.ServerAddress) SnapshotDialer {
	return func(ctx context.Context, id raft.ServerID, address raft.ServerAddress) (io.ReadWriteCloser, error) {
		return dialReplica(ctx, e, resolveAddress(resolve, id, address), peer.Service{Kind: peer.Snapshot, Group: group})
	}
}

// ServeSnapshots calls ServeSnapshot for each connection accepted from l, the endpoint's listener for the group's
// Snapshot service. It returns once l is closed and all transfers have ended. Closing the group aborts them.
func (g *Group) ServeSnapshots(l net.Listener) {
	var serving sync.WaitGroup
	defer serving.Wait()
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		serving.Go(func() { g.ServeSnapshot(conn) })
	}
}
