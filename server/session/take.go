package session

import (
	"slices"

	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// take takes commands until there are none, or one has to wait. Reads that follow one another are taken a few at a time,
// so that what they look up is fetched together; nothing is taken ahead after a command that may change how the bytes
// behind it are understood.
func (s *session) take() {
	for !s.conn.Closing() && !s.blocked() {
		if s.runningExec != nil {
			s.runServerSteps()
			continue
		}
		if len(s.waiting) > 0 {
			args := s.waiting[0]
			if s.waiting = s.waiting[1:]; len(s.waiting) == 0 {
				s.waiting = nil
			}
			if !s.run(s.find(args[0]), args) {
				s.waiting = slices.Insert(s.waiting, 0, args)
				s.lookAhead()
				return
			}
			s.settled = false // whatever became of the read that waited
			continue
		}
		run := s.loop.run[:0]
		for len(run) < cap(run) {
			args, ok, err := s.conn.Parser.Next(&s.limits)
			if err != nil && len(run) == 0 {
				s.protocolError(err)
				return
			}
			if err != nil || !ok { // an error stays, and is met again after the run
				break
			}
			e := s.find(args[0])
			run = append(run, parsedCommand{entry: e, args: args})
			if e == nil || !e.quick || s.unfinished() > 0 || s.arrived == fresh && s.loop.needsProof { // which will wait for a proof
				break
			}
		}
		if len(run) == 0 {
			return
		}
		if len(run) > 1 {
			s.approach(run)
		}
		for i := range run {
			c := &run[i]
			if s.conn.Closing() {
				return
			}
			s.loop.next = c
			done := !s.blocked() && s.run(c.entry, c.args)
			s.loop.next = nil // its arguments' places are those of others soon
			c.routing, c.shard = nil, nil
			if !done {
				for _, c := range run[i:] {
					s.waiting = append(s.waiting, resp.CloneArgs(c.args)) // the parser's are gone when Data returns
				}
				s.lookAhead()
				return
			}
		}
	}
}

// find finds a command by the name that the client gave it.
func (s *session) find(name []byte) *Entry {
	if s.origin != nil { // the other node has its own names
		return s.host.Table.FindOld(name)
	}
	last := &s.loop.lastFound
	if string(name) == string(last.name[:last.length]) {
		return last.entry
	}
	e := s.host.Table.Find(name)
	if len(name) <= len(last.name) {
		last.entry, last.length = e, copy(last.name[:], name)
	}
	return e
}

// foundName is the name of the last command that a client of the loop has sent. Most clients send the same one again and again.
type foundName struct {
	name   [16]byte
	length int
	entry  *Entry // nil: there is none of that name
}

// parsedCommand is a command that was taken from the parser.
type parsedCommand struct {
	entry *Entry // nil: there is none of that name
	args  [][]byte

	// Where it is run, if that is known already, and slots decide.
	routing *node.Routing
	shard   *loopShard
	slot    int
}

// approach has what a run of reads will look up fetched together.
func (s *session) approach(run []parsedCommand) {
	if s.mustLogIn() || s.multi != nil {
		return // they will be refused, or queued
	}
	ls := s.goesTo(&run[0])
	if ls == nil || !ls.shard.Group.CanRead() {
		return
	}
	s.loop.beginRead(ls)
	for i := range run {
		if i == 0 || s.goesTo(&run[i]) == ls {
			ls.reader.Expect(run[i].entry.Row, s.db, run[i].args)
		}
	}
	ls.reader.Approach()
}

// goesTo is what the loop keeps for the shard that answers a quick read; nil: it is another command, or is not run here.
func (s *session) goesTo(c *parsedCommand) *loopShard {
	if c.entry == nil || !c.entry.quick || !c.entry.Row.ArityOK(len(c.args)) {
		return nil // it will be refused, or takes another way
	}
	r := s.host.Node.Routing.Load() // before route looks: what has changed meanwhile is looked up again
	s.loop.keys.forget()            // the parser may have put this command where an earlier one was
	ls, slot, why := s.route(c.entry.Row, c.args)
	if why != nil {
		return nil
	}
	if slot != noSlot {
		c.routing, c.shard, c.slot = r, ls, slot
	}
	return ls
}

// takeAgain has a command that was on its way taken once more, before all others.
func (s *session) takeAgain(args [][]byte) {
	s.waiting = slices.Insert(s.waiting, 0, args)
	if t := s.tracks; t != nil {
		t.caching = t.caching || t.was
	}
	if s.host.monitors.any() {
		s.shown = args
	}
}
