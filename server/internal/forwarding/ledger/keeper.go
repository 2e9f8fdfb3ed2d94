package ledger

import (
	"cmp"

	"github.com/larder-db/larder/server/internal/limits/spool"
	"github.com/larder-db/larder/server/resp"
)

// These limit the heap that the replies and reads in all ledgers of a node occupy together.
const (
	// Beyond maxUnspooledBytes, replies go to the spool.
	maxUnspooledBytes = 8 << 20
	// Beyond maxRequestBytes, no reads are added, so that the writes behind them wait.
	maxRequestBytes = 12 << 20
	// The outcome of a call whose reply does not fit into maxKeptBytes is unknown.
	maxKeptBytes = 16 << 20
	// keptOverhead is the memory of a reply or read beyond its bytes.
	keptOverhead = 64
)

// reserve reports whether a reply or read of the given size fits within a limit, and if so counts it.
func (n *Node) reserve(size int, limit int64) bool {
	if n.keptBytes.Add(int64(size+keptOverhead)) > limit {
		n.release(size)
		return false
	}
	return true
}

func (n *Node) release(size int) { n.keptBytes.Add(-int64(size + keptOverhead)) }

// free releases a result of keeper.retain.
func (n *Node) free(reply resp.Reply) {
	if reply.Len() > 0 {
		n.release(len(reply.Bytes))
		reply.Release()
	}
}

// keeper copies replies to the heap or the spool. It is not safe for concurrent use.
type keeper struct {
	node *Node
	tail *spool.Buffer // the rest of the last block, which consecutive replies share; may be nil
}

// retain returns a copy of a reply, which is empty if there is no room.
func (k *keeper) retain(reply resp.Reply) resp.Reply {
	n, size := k.node, reply.Len()
	switch {
	case size == 0:
		return resp.Reply{}
	case n.reserve(size, maxUnspooledBytes):
		return k.copyToHeap(reply)
	case reply.Spooled.Len() > maxUnspooledBytes && n.reserve(len(reply.Bytes), maxKeptBytes):
		return reply.Clone() // it shares the blocks
	case size > keptOverhead:
		if spooled := k.copyToSpool(reply); spooled != nil {
			return resp.Reply{Spooled: spooled}
		}
	}
	if !n.reserve(size, maxKeptBytes) {
		return resp.Reply{}
	}
	return k.copyToHeap(reply)
}

// copyToHeap copies a reply whose size has been reserved.
func (k *keeper) copyToHeap(reply resp.Reply) resp.Reply {
	b := make([]byte, 0, reply.Len())
	if reply.Each(func(part []byte) { b = append(b, part...) }) != nil {
		k.node.release(reply.Len())
		return resp.Reply{}
	}
	return resp.Reply{Bytes: b}
}

// copyToSpool returns nil if there is no room.
func (k *keeper) copyToSpool(reply resp.Reply) *spool.Buffer {
	pool := k.node.host.Load().Spool
	if pool == nil {
		return nil
	}
	if k.tail == nil {
		k.tail = pool.NewBuffer()
	}
	var writeErr error
	readErr := reply.Each(func(part []byte) {
		if writeErr == nil {
			_, writeErr = k.tail.Write(part)
		}
	})
	defer k.tail.Discard(k.tail.Len())
	if cmp.Or(readErr, writeErr) != nil || !k.node.reserve(0, maxKeptBytes) {
		return nil
	}
	return k.tail.Clone()
}

// close releases the shared block. The keeper stays usable.
func (k *keeper) close() {
	k.tail.Release()
	k.tail = nil
}
