package session

import (
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/node"
)

// partHeader describes a part of a split command or transaction.
type partHeader = dispatch.PartHeader

// acceptPart runs dispatch.PartCommand.
func (s *session) acceptPart(r *request) step {
	h := &partHeader{ForShard: len(r.args) > 1, Covers: len(r.args) > 2}
	if h.Covers {
		h.Digest, _ = strconv.ParseUint(string(r.args[2]), 10, 64) // a malformed digest matches no slots
	}
	s.origin.part = h
	w := s.writer()
	w.Simple(reply.OK)
	return s.respond(r, w, untimed)
}

// takePart gives a forwarded request the header that precedes it, or the transaction that it belongs to.
func (s *session) takePart(r *request) {
	r.part, r.tally = s.origin.part, talliedElsewhere
	if r.isExec() || s.multi == nil && (r.entry == nil || r.entry.Row.Name != "MULTI") {
		s.origin.part = nil
	}
}

// coverage is the state of a part that covers the slots of a shard. Nothing else runs in its session.
type coverage struct {
	entry     *Entry
	shard     *node.Shard
	databases keyspace.DatabaseSet
	digest    uint64
}

// holds reports whether the shard has exactly the expected slots.
func (x *coverage) holds() bool {
	digest, stable := node.OwnedDigest(x.shard.Engine.Keys().Ownership(), x.databases)
	return stable && digest == x.digest
}

// beginCoverage reports whether sh has the slots that a part must cover.
func (s *session) beginCoverage(r *request, sh *node.Shard) bool {
	x := &coverage{entry: r.entry, shard: sh, databases: r.entry.callIn(r.db, r.args).Covers(), digest: r.part.Digest}
	if !x.holds() {
		return false
	}
	s.origin.coverage = x
	return true
}

// endCoverage reports whether the slots have stayed in place while a call ran. If not, the forwarding node must repeat it.
func (s *session) endCoverage(c *call) bool {
	x := s.origin.coverage
	if c.entry != x.entry {
		return true
	}
	if s.origin.coverage = nil; x.holds() {
		return true
	}
	s.origin.refused = true
	return false
}
