package session

import "github.com/larder-db/larder/engine/command"

// A read of a cold key waits until the key is in the front, and then runs again on the loop:
//
//	collect   The session adds the cold keys of the read, and of later reads in its pipeline, to its shard's set.
//	fetch     At the end of the iteration, or when the set is large, the keyspace's workers load the keys of all sessions.
//	resume    One post to the loop resumes all those sessions.
//
// A fetch has no effect that a command can observe, so looking ahead needs no permission or leadership check. A read
// that is still cold after maxColdRounds, or that needs more than a fetch, runs on a worker (readOnWorker).

const (
	// maxColdRounds limits the fetches that one command waits for: one for its key, and one for each level of a
	// collection's tree.
	maxColdRounds = 5
	// maxCommandWindows limits the cold keys of one command, as a multiple of the keyspace's fetch window.
	maxCommandWindows = 4
	// maxLookAheadBytes limits the size of the commands that a session parses in order to look ahead.
	maxLookAheadBytes = 64 << 10
	// earlyFetchKeys is the size at which a set is fetched before the end of the event loop iteration.
	earlyFetchKeys = 64
)

var forColdKeys = &waitKind{name: "disk"}

// awaitCold blocks the session until the cold keys or tree nodes of a read are loaded. It returns false, without
// blocking, if a fetch would not help.
func (s *session) awaitCold(r *request, ls *loopShard) bool {
	before := ls.cold.Len()
	s.loop.beginRead(ls)
	ls.reader.CollectCold(&ls.cold, r.entry.Row, r.db, r.args)
	return s.awaitCollected(r, ls, before)
}

// awaitColdTransaction is awaitCold for the data commands of a transaction.
func (s *session) awaitColdTransaction(r *request, ls *loopShard) bool {
	if ls.shard.Engine.Keys().AllWarm() {
		return false
	}
	before := ls.cold.Len()
	s.loop.beginRead(ls)
	defer s.loop.endRead()
	for i := range r.exec.steps {
		if q := &r.exec.steps[i]; q.isData {
			ls.reader.CollectCold(&ls.cold, q.entry.Row, q.db, q.args)
		}
	}
	return s.awaitCollected(r, ls, before)
}

// awaitCollected blocks the session until the items of ls.cold starting at index from are loaded. If a fetch would not
// help or a limit is exceeded, it removes those items and returns false.
func (s *session) awaitCollected(r *request, ls *loopShard, from int) bool {
	e := ls.shard.Engine
	if n := ls.cold.Len() - from; n == 0 || n > maxCommandWindows*e.Keys().FetchWindow() || r.coldRounds >= maxColdRounds || e.Behind() {
		ls.cold.Truncate(from)
		return false
	}
	r.coldRounds++
	ls.awaitingCold = append(ls.awaitingCold, s.block(forColdKeys, ls))
	return true
}

// lookAhead collects the cold keys of later reads in the pipeline while the first queued command waits for a fetch. It
// stops at a server command, which may change the database or the parsing of later input.
func (s *session) lookAhead() {
	if s.waits.kind != forColdKeys {
		return
	}
	own, _ := s.waits.state.(*loopShard)
	keys, bytes := own.shard.Engine.Keys().FetchWindow()-1, 0
	for i := 0; i < len(s.pendingCommands) && keys > 0 && s.multi == nil; i++ {
		e, args := s.pendingCommands[i].entry, s.pendingCommands[i].args
		if e == nil || e.Own != nil || e.Container() {
			break
		}
		if i > 0 {
			keys -= max(s.collectAhead(e, args), 1)
		}
		if bytes += entrySize(args); i == len(s.pendingCommands)-1 && bytes < maxLookAheadBytes {
			if next, ok, _ := s.conn.Parser.Next(&s.limits); ok { // the parser returns an error again later
				s.postpone(s.findCommand(next[0]), next)
			}
		}
	}
	s.loop.endRead()
	if own.cold.Len() >= earlyFetchKeys {
		own.fetchCold()
	}
}

// collectAhead adds the cold keys of a later read to its shard's set and returns their number. It ignores writes and
// long reads.
func (s *session) collectAhead(e *Entry, args [][]byte) int {
	if e.Row.Flags&(command.Write|command.LongRead) != 0 || !e.Row.ArityOK(len(args)) {
		return 0
	}
	s.loop.keyIndexes.invalidate()
	ls, _, why := s.route(e.Row, args)
	if why != nil || ls.shard.Engine.Behind() {
		return 0
	}
	before := ls.cold.Len()
	s.loop.beginRead(ls)
	ls.reader.CollectCold(&ls.cold, e.Row, s.db, args)
	n := ls.cold.Len() - before
	if n > ls.shard.Engine.Keys().FetchWindow() { // too many: fetch them when the command runs
		ls.cold.Truncate(before)
	}
	return n
}

// fetchCold starts loading the collected keys. The waiting sessions resume when the fetch ends, even if it fails.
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
