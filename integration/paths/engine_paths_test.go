package paths

import (
	"slices"
	"strings"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// residency is a state of the front. prepare begins with all keys cold, and changes no digest.
type residency struct {
	name    string
	prepare func(s *shard)
	suits   func(r *representation) bool
}

var (
	// A copy has all its nodes in memory, whereas a long read bypasses the front.
	resident = &residency{name: "resident", suits: anyValue, prepare: func(s *shard) {
		for _, key := range []string{firstKey, secondKey} {
			s.apply([]string{"COPY", key, newKey}, []string{"COPY", newKey, key, "REPLACE"}, []string{"DEL", newKey})
		}
		s.apply([]string{"GET", newKey}, marker)
	}}
	cold = &residency{name: "cold", suits: anyValue, prepare: func(*shard) {}}

	residencies = []*residency{
		resident, cold,
		{name: "with cold nodes", suits: isLarge, prepare: func(s *shard) { s.check(s.Keys().Warm(storedKeys)) }},
		{name: "cold with a new head", suits: isInOnePiece, prepare: func(s *shard) {
			s.apply([]string{"EXPIRE", firstKey, "1000"}, []string{"PERSIST", firstKey},
				[]string{"EXPIRE", secondKey, "1000"}, []string{"EXPIREAT", secondKey, farFuture})
		}},
	}
)

func anyValue(*representation) bool { return true }

func isLarge(r *representation) bool { return r.large }

func isInOnePiece(r *representation) bool { return r.fill != nil && !r.large }

var storedKeys = []keyspace.Key{{Key: []byte(firstKey)}, {Key: []byte(secondKey)}}

// enginePath is a way in which the engine runs a request. Like a session, it passes the request on if it cannot answer.
type enginePath struct {
	name  string
	suits func(r *run) bool
	run   func(r *run)
	// hasNoClient is set if the reply is discarded, and the reads may be skipped.
	hasNoClient bool
	// evicts is set if the path changes the residency.
	evicts bool
}

var (
	inEntry = &enginePath{name: "in an entry of its own", suits: always, run: func(r *run) { r.inBatch() }}

	enginePaths = []*enginePath{
		inEntry,
		{name: "behind a write in a batch", suits: always, run: func(r *run) { r.inBatch(marker) }},
		{name: "behind a write, or else on a view", suits: (*run).onlyReads, run: func(r *run) { r.withCapture(engine.NoView) }},
		{name: "on a view behind a write", suits: (*run).onlyReads, run: func(r *run) { r.withCapture(engine.ViewAlways) }},
		{name: "with a pause at every safe point", suits: always, run: (*run).withPauses, evicts: true},
		{name: "in a replay", suits: (*run).writes, run: (*run).inReplay, hasNoClient: true},
		{name: "on the loop", suits: (*run).mayRunAsRead, run: (*run).onLoop},
		{name: "on a worker", suits: (*run).mayRunAsRead, run: (*run).onWorker},
		{name: "after a dry run", suits: (*run).mayChangeNothing, run: (*run).afterDryRun},
	}
)

func always(*run) bool { return true }

func (r *run) writes() bool { return r.flags&command.Write != 0 }

func (r *run) onlyReads() bool { return !r.writes() }

func (r *run) mayChangeNothing() bool { return r.writes() && !r.form.alwaysWrites }

func (r *run) mayRunAsRead() bool {
	triesRead := r.request.Descriptor.Flags&command.RunsScript != 0 || r.request.Descriptor.Tried
	return !r.writes() || triesRead && r.mayChangeNothing()
}

// batch returns a batch with the given writes, followed by the request.
func (r *run) batch(writes ...[]string) *engine.Batch {
	b := &engine.Batch{Replies: lastReply{len(writes), &r.out}}
	for _, words := range writes {
		b.AddWrite(newCall(words...).desc, databaseOf(words), argsOf(words))
	}
	request := r.request
	request.Local = !r.writes()
	b.Add(request, request.Args)
	r.ranInApply = true
	return b
}

// lastReply implements engine.Replies. It keeps only the reply with the given index.
type lastReply struct {
	index int
	to    reply.Writer
}

func (l lastReply) Begin(i int) reply.Writer {
	if i == l.index {
		return l.to
	}
	return reply.Discard
}

func (lastReply) End(int) {}

func (r *run) header() engine.Header {
	return engine.Header{Clock: requestTime + r.delay, Seed: r.seed}
}

func (r *run) inBatch(writes ...[]string) {
	r.discardReply()
	b := r.batch(writes...)
	entry := b.Seal(r.header())
	r.check(r.Apply(requestIndex, 1, entry, b))
	r.checkFootprint(engine.EntryFootprint(entry))
}

// checkFootprint checks that an entry has modified no key whose reads could have bypassed it.
func (r *run) checkFootprint(f engine.Footprint) {
	for name := range r.changes.modified {
		_, key, _ := strings.Cut(name, "/")
		if !f.All && !slices.Contains(f.Cells, engine.CellOf([]byte(key))) && !r.Keys().DependsOnOtherKeys(0, []byte(key)) {
			r.t.Errorf("%v has modified %s, which is not in its footprint", r.combination, name)
		}
	}
}

// withPauses admits an eviction, a fill and a reader at every safe point of the request.
func (r *run) withPauses() {
	keys := append([]keyspace.Key{{DB: markerDB, Key: []byte(marker[1])}}, storedKeys...)
	r.Keys().SetPauseHook(keyspace.PauseHook{Always: true, Paused: func(evict func()) {
		evict()
		r.check(r.Keys().Fetch(keys))
		r.readDuringPause()
	}})
	defer r.Keys().SetPauseHook(keyspace.PauseHook{})
	r.inBatch()
}

// readDuringPause reads the keys that the request has not changed, and checks that the others would wait.
func (r *run) readDuringPause() {
	reader := r.NewReader()
	reader.Begin(requestTime, 1)
	defer reader.End()
	for _, key := range []string{firstKey, secondKey, newKey} {
		args := argsOf([]string{"TYPE", key})
		desc := command.Lookup(args[0])
		if reader.Conflicts(desc, 0, args) {
			continue
		}
		if r.changes.modified["0/"+key] {
			r.t.Errorf("%v admits a read of %s, which it has reported as modified", r.combination, key)
		}
		_, err := reader.Do(desc, 0, args, reply.Discard)
		r.check(err)
	}
}

// readTaker is a lastReply that implements engine.ReadTaker.
type readTaker struct {
	lastReply
	run  *run
	read *engine.CapturedRead
}

func (t *readTaker) RestartRead(int) reply.Writer {
	t.run.discardReply()
	return t.to
}

func (t *readTaker) TryScripts(try func() bool) { try() }

func (t *readTaker) TakeRead(_ int, read *engine.CapturedRead) { t.read = read }

// withCapture runs a read behind a write, and finishes it after the entry if Apply has captured a view for it.
func (r *run) withCapture(use engine.ViewUse) {
	isReserved := use != engine.NoView && r.ReserveView()
	r.request.View = use
	b := r.batch(marker)
	taker := &readTaker{lastReply: lastReply{1, &r.out}, run: r}
	b.Replies = taker
	r.check(r.Apply(requestIndex, 1, b.Seal(r.header()), b))
	if taker.read != nil {
		r.ranInApply = false
		err := taker.read.Run(&r.out, engine.CaptureOptions{Brief: !taker.read.IsLong()})
		if err == keyspace.ErrLongRead {
			r.discardReply()
			err = taker.read.Run(&r.out, engine.CaptureOptions{})
		}
		r.check(err)
		r.check(taker.read.Close())
	} else if isReserved {
		r.ReleaseView()
	}
}

func (r *run) inReplay() {
	r.check(r.Apply(requestIndex, 1, r.batch().Seal(r.header()), nil))
}

// withReader calls read with a reader that has a new seed, like that of an event loop.
func (r *run) withReader(read func(reader *engine.Reader) (engine.Outcome, error)) engine.Outcome {
	r.discardReply()
	reader := r.NewReader()
	reader.Begin(r.timeOutsideLog(), r.nextSeed())
	defer reader.End()
	reader.SetSeed(r.request.Seed)
	outcome, err := read(reader)
	r.check(err)
	return outcome
}

func (r *run) onLoop() {
	c := &r.request
	for round := 0; round < 2 && r.flags&command.LongRead == 0; round++ {
		outcome := r.withReader(func(reader *engine.Reader) (engine.Outcome, error) {
			reader.CollectCold(&keyspace.ColdSet{}, c.Descriptor, c.DB, c.Args)
			reader.SetSeed(c.Seed)
			return reader.Do(c.Descriptor, c.DB, c.Args, &r.out)
		})
		switch outcome {
		case engine.Answered:
			return
		case engine.Cold:
			r.check(r.Keys().Warm(storedKeys))
		default:
			r.inBatch()
			return
		}
	}
	r.onWorker()
}

func (r *run) onWorker() {
	r.discardReply()
	options := engine.ReadOptions{Now: r.timeOutsideLog(), Seed: r.nextSeed(), Whole: r.request.Descriptor == command.Exec() && r.flags&command.LongRead != 0}
	outcome, err := r.Read(r.request, options, &r.out)
	if r.check(err); outcome != engine.Answered {
		r.inBatch()
	}
}

func (r *run) afterDryRun() {
	c := &r.request
	for _, w := range []reply.Writer{reply.Discard, &r.out} {
		outcome := r.withReader(func(reader *engine.Reader) (engine.Outcome, error) {
			reader.SetNoTouch(w == reply.Discard)
			return reader.Try(c.Descriptor, c.DB, c.Args, w)
		})
		if outcome != engine.Answered {
			r.inBatch()
			return
		}
	}
}
