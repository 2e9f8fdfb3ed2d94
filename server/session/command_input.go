package session

import (
	"github.com/larder-db/larder/raftfsm/reads"
	"github.com/larder-db/larder/server/node"
)

// maxFinishedArgs is the number of arguments of commands that have run after which the parser may reuse their memory. Without
// that, its list of arguments would grow with the length of a pipeline.
const maxFinishedArgs = 256

// processInput parses and runs commands until none are left or one must wait. Consecutive reads are parsed in small
// groups so that their keys can be prefetched together. It never parses past a command that may change how later input
// is interpreted.
func (s *session) processInput() {
	parsedArgs := 0
	s.loop.logLimits() // for start
	for !s.conn.Closing() && !s.mustWait() {
		if s.runningExec != nil {
			s.runServerSteps()
			continue
		}
		if s.identity.HasExpired() {
			s.pendingCommands = nil
			return
		}
		if len(s.pendingCommands) > 0 {
			if next := s.takePending(); next != &s.req {
				*s.nextRequest() = *next
			}
			if s.attempt() == retry {
				s.lookAhead()
				return
			}
			continue
		}
		if parsedArgs >= maxFinishedArgs {
			s.loop.endRead() // the reader refers to the keys that it has prefetched
			s.conn.Parser.Release()
			parsedArgs = 0
		}
		run := s.loop.parsed[:0]
		for len(run) < cap(run) {
			args, ok, err := s.conn.Parser.Next(&s.limits)
			if err != nil && len(run) == 0 {
				s.handleProtocolError(err)
				return
			}
			if err != nil || !ok { // the parser returns the error again after this group
				break
			}
			e := s.commands.find(args[0])
			parsedArgs += len(args)
			run = run[:len(run)+1]
			c := &run[len(run)-1]
			c.entry, c.args, c.routing = e, args, nil // in place; see "Copies of structs" in DESIGN.md
			// the last case will wait for a leadership confirmation
			if !s.loop.expectsQuickAnswer(e) || s.unfinished() > 0 || s.arrivedAt == reads.JustArrived && s.loop.needsConfirmation {
				break
			}
		}
		if len(run) == 0 {
			return
		}
		if len(run) > 1 {
			s.prefetchKeys(run)
		}
		if !s.runGroup(run) {
			s.lookAhead()
			return
		}
	}
}

// runGroup attempts commands that were parsed together. If one must wait, it postpones the rest and returns false.
func (s *session) runGroup(run []parsedCommand) bool {
	for i := range run {
		c, rest := &run[i], run[i:]
		if s.conn.Closing() {
			break
		}
		if i == 0 || !s.mustWait() {
			r := s.nextRequest()
			*r = request{}
			r.entry, r.args, s.loop.current = c.entry, c.args, c
			s.loop.following = rest[1:]
			st := s.attempt()
			s.loop.current, s.loop.following = nil, nil // the parser will reuse the memory of its arguments
			c.routing, c.home.shard = nil, nil
			if rest = rest[1:]; st != retry {
				continue
			}
		}
		for _, c := range rest {
			s.postpone(c.entry, c.args)
		}
		return false
	}
	return true
}

// parsedCommand is a command that was parsed and has not run yet.
type parsedCommand struct {
	entry *Entry // nil for an unknown name
	args  [][]byte

	// The cached result of routing in cluster mode. It is valid while routing is the current table.
	routing *node.Routing
	home    home
}

// prefetchKeys prefetches the memory that a group of reads will access, so that their CPU cache misses overlap. It
// covers only the shard of the first read.
func (s *session) prefetchKeys(run []parsedCommand) {
	if s.identity.MustLogIn() || s.multi != nil {
		return // the commands will be rejected or queued
	}
	ls := s.routeQuickRead(&run[0])
	if ls == nil || !s.req.onFollower && !ls.shard.Group.CanRead() {
		return
	}
	s.loop.beginRead(ls)
	oneShard := !s.inCluster() && s.host.Node.Routing.Load().IsWhole(s.db)
	for i := range run {
		c := &run[i]
		if i == 0 || oneShard && s.loop.expectsQuickAnswer(c.entry) || s.routeQuickRead(c) == ls {
			ls.reader.Expect(c.entry.Descriptor, s.db, c.args)
		}
	}
	ls.reader.Approach()
}

// routeQuickRead returns the local shard that answers a quick read, and caches the route in c. It returns nil for other
// commands and for reads that cannot run on this node.
func (s *session) routeQuickRead(c *parsedCommand) *loopShard {
	if !s.loop.expectsQuickAnswer(c.entry) || !c.entry.Descriptor.ArityOK(len(c.args)) {
		return nil // it will be rejected, or is not a quick read
	}
	r := s.host.Node.Routing.Load() // loaded first, so that a concurrent change invalidates the cached route
	s.loop.keyIndexes.Invalidate()  // the parser may have reused the memory of an earlier command
	ls, slot, why := s.inspect(c.entry.Descriptor, c.args)
	if why != nil {
		return nil
	}
	if c.entry.quickRead && slot != noSlot && s.inCluster() && !c.entry.Descriptor.RestrictedInCluster() && (!s.readOnly || ls.shard.Leads()) {
		c.routing, c.home = r, home{ls.shard, slot}
	}
	return ls
}
