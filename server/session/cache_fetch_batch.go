package session

import (
	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/resp"
)

// A CACHE.FETCH in a batch asks for its lease at its position, under the shard's lock, as it would on the loop. A write voids
// leases when it joins a batch, which is too early for such a lease. The writes behind a CACHE.FETCH therefore void leases again at
// their own positions.
//
// If its value is cold or long, a worker finds out later whether it needs the lease. It reserves the lease at its position, and returns
// it after a hit.
//
// A call in a batch cannot wait for another client's value. One with WAIT joins a batch only if its key has a value in memory, and otherwise
// stops its connection. If it loses that value to a write in flight, and another client gets the lease first, it times out at once.

// newBatchedFetch returns the state of a CACHE.FETCH that joins a batch.
func (ls *loopShard) newBatchedFetch() *batchedRead {
	ls.batchedFetches++
	return &batchedRead{isFetch: true, leaseTerm: ls.shard.Group.LeaderTerm()}
}

// grantLease completes the reply of call i, a CACHE.FETCH that has just run. If it was captured, it reserves the lease.
func (b *batch) grantLease(i int) {
	offer, offered := b.out.TakeOffer()
	n, sh := &b.pending[i], b.owner.shard
	if !offered && !n.isCaptured() || n.read.leaseTerm == 0 {
		return
	}
	ask, _ := n.leaseRequest(sh, b.commands.Calls()[i].Args, offer, n.read.leaseTerm)
	if n.isCaptured() {
		n.read.token, n.read.leaseLeft = sh.Leases.Reserve(ask)
		return
	}
	token, left, _ := sh.Leases.Ask(ask)
	n.read.token = token
	writeLease(&b.out, offer, token, left)
}

// settleLease completes the reply of a captured CACHE.FETCH, if it has one. It confirms or returns the reserved lease.
func (v *viewRead) settleLease(hasReply bool) {
	x, leases, key := v.captured, v.shard.Leases, v.args[1]
	if hasReply {
		v.session.loop.metrics.Fetched.Count(v.out.Output().Prefix(gather.MaxHeaderLine))
	}
	offer, offered := v.out.TakeOffer()
	needsLease := hasReply && offered
	if needsLease {
		writeLease(v.out, offer, x.token, x.leaseLeft)
	}
	switch {
	case x.token == 0:
	case needsLease:
		leases.Confirm(v.db, key, x.token, offer.Ends)
	default:
		leases.GiveUp(v.db, key, x.token)
	}
}

// revokeLease ends the lease of call i, if it has one, because its client will not get the reply.
func (b *batch) revokeLease(i int) {
	if n := &b.pending[i]; n.read != nil && n.read.token != 0 {
		b.owner.shard.Leases.GiveUp(n.db, b.commands.Calls()[i].Args[1], n.read.token)
		n.read.token = 0
	}
}

// voidNewLeases voids the leases on the keys of call i, if it is a write that is about to run.
func (b *batch) voidNewLeases(i int) {
	c, leases := &b.commands.Calls()[i], b.owner.shard.Leases
	isExpiry := b.pending[i].entry == b.loop.host.expireEntry // an old value may expire while its replacement is being built
	if c.Local || isExpiry || b.pending[i].isInternal || !leases.Any() {
		return
	}
	args := b.argsOf(i)
	var room [4]int
	positions, _ := c.Descriptor.Resolve(args).KeyPositions(args, room[:0]) // with invalid arguments the write changes nothing
	b.voidsLeases = leases.VoidBy(c.Descriptor, c.DB, args, positions) || b.voidsLeases
}

// noteFetch records call i, a CACHE.FETCH that the batch has answered or captured.
func (b *batch) noteFetch(i int, reply resp.Reply) {
	n := &b.pending[i]
	b.loop.metrics.Fetched.Count(reply.Prefix(gather.MaxHeaderLine))
	s := n.session
	if s.leases.note(b.owner.shard, n.read.token); s.closed {
		s.leases.release(s)
	}
}
