package session

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/resp"
)

// A read that meets a cold key waits until the key is in the front, and then runs again on the loop:
//
//	collect   The session adds the cold keys of the read, and of the reads behind it in its pipeline, to its shard's set.
//	fetch     At the end of the turn, or when the set is large, the key space's workers fill the keys of all sessions in batches.
//	resume    One post to the loop ends the waits of all those sessions.
//
// A fetch changes nothing that a command can observe, so looking ahead needs no check of permissions or leadership. A read that is
// still cold after maxColdRounds, or that needs more than a fetch, runs on a worker (detach).

const (
	// maxColdRounds is how often one command waits for a fetch: for its key, and for each level of a collection's tree.
	maxColdRounds = 5
	// commandWindows is how many fetch windows the keys of one command may fill.
	commandWindows = 4
	// maxLookAheadBytes bounds the arguments that a session takes from its parser in order to look ahead.
	maxLookAheadBytes = 64 << 10
	// earlyFetchKeys is the size at which a set is fetched before the end of the turn.
	earlyFetchKeys = 64
)

var forColdKeys = &waitKind{name: "disk"}

// awaitCold makes the session wait for the cold keys or nodes of a read. It reports false if a fetch would not help.
func (s *session) awaitCold(ls *loopShard, row *command.Command, args [][]byte) bool {
	before := ls.cold.Len()
	s.loop.beginRead(ls)
	ls.reader.CollectCold(&ls.cold, row, s.db, args)
	return s.awaitCollected(ls, before)
}

// awaitColdTransaction is awaitCold for the commands that the session has queued.
func (s *session) awaitColdTransaction(ls *loopShard) bool {
	if ls.shard.Engine.Keys().AllWarm() {
		return false
	}
	before, db := ls.cold.Len(), s.db
	s.loop.beginRead(ls)
	defer s.loop.endRead()
	for _, q := range s.multi.queue {
		if q.entry.Own == nil {
			ls.reader.CollectCold(&ls.cold, q.entry.Row, db, q.args)
		} else if q.entry.Row.Name == "SELECT" {
			if n, wrong := s.selectable(q.args[1]); wrong == "" {
				db = n
			}
		}
	}
	return s.awaitCollected(ls, before)
}

// awaitCollected makes the session wait for the entries of the shard's set from an index on, or removes them.
func (s *session) awaitCollected(ls *loopShard, from int) bool {
	e := ls.shard.Engine
	if n := ls.cold.Len() - from; n == 0 || n > commandWindows*e.Keys().FetchWindow() || s.coldRounds >= maxColdRounds || e.Behind() {
		ls.cold.Truncate(from)
		return false
	}
	s.coldRounds++
	ls.awaitingCold = append(ls.awaitingCold, s.block(forColdKeys, ls))
	return true
}

// lookAhead collects the cold keys of the reads behind the first waiting command, if that waits for a fetch. It stops at a command of
// the server, which may change the database or how later bytes are parsed.
func (s *session) lookAhead() {
	if s.waits.kind != forColdKeys {
		return
	}
	own, _ := s.waits.what.(*loopShard)
	keys, bytes := own.shard.Engine.Keys().FetchWindow()-1, 0
	for i := 0; i < len(s.waiting) && keys > 0 && s.multi == nil; i++ {
		args := s.waiting[i]
		e := s.find(args[0])
		if e == nil || e.Own != nil || e.Container() {
			break
		}
		if i > 0 {
			keys -= max(s.collectAhead(e, args), 1)
		}
		if bytes += inEntry(args); i == len(s.waiting)-1 && bytes < maxLookAheadBytes {
			if next, ok, _ := s.conn.Parser.Next(&s.limits); ok { // an error is returned again later
				s.waiting = append(s.waiting, resp.CloneArgs(next))
			}
		}
	}
	s.loop.endRead()
	if own.cold.Len() >= earlyFetchKeys {
		own.fetchCold()
	}
}

// collectAhead adds the cold keys of a later command to their shard's set, if it is a read, and returns their number.
func (s *session) collectAhead(e *Entry, args [][]byte) int {
	if e.Row.Flags&(command.Write|command.LongRead) != 0 || !e.Row.ArityOK(len(args)) {
		return 0
	}
	s.loop.keys.forget()
	ls, _, why := s.route(e.Row, args)
	if why != nil || ls.shard.Engine.Behind() {
		return 0
	}
	before := ls.cold.Len()
	s.loop.beginRead(ls)
	ls.reader.CollectCold(&ls.cold, e.Row, s.db, args)
	n := ls.cold.Len() - before
	if n > ls.shard.Engine.Keys().FetchWindow() { // it waits for its turn
		ls.cold.Truncate(before)
	}
	return n
}

// fetchCold starts the fetch of the collected keys. The waiting sessions resume when it has ended, whatever its result.
func (ls *loopShard) fetchCold() {
	if ls.cold.Len() == 0 {
		return
	}
	var done func(error)
	if waits := ls.awaitingCold; len(waits) > 0 {
		ls.awaitingCold = nil
		done = func(error) { ls.loop.transport.Post(func() { endAll(waits) }) }
	}
	ls.shard.Engine.Keys().StartFetch(&ls.cold, done)
}
