package keyspace

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
)

// Hand chooses the keys to evict from the disk. It moves through the keys of each database, saved or not, and takes those
// whose score is above a threshold. The threshold comes from a sample of all databases. Keys are ordered by hash, so
// any range is a fair sample of its database, and no step depends on the size of the store. The victims of consecutive
// steps are neighbors, so one small compaction frees their space.
//
// A key's recency comes from its entry in the front, or from the front's record of the keys that have left it. Keys that
// are in neither are evicted first, in the order in which they were last stored, with a new value or TTL (store.Head.Stamp).
//
// A Hand shares state with the Victims that created it, and is not safe for concurrent use.
type Hand struct {
	victims   *Victims
	cursors   [Databases]store.Position
	fruitless [Databases]bool // the last step in the database found next to no victim
	plan      evictionPlan
	reader    runReader
	scored    []scoredRecord
	// the stamp of the most recent record that had one
	lastStamp uint64
	// The time of the latest sample, by the recency clock. Idle times refer to it, so that scores do not change during a plan.
	sampledAt uint32
}

// evictionPlan is the result of a sample.
type evictionPlan struct {
	rule  EvictionRule
	share float64
	// rate limiters are not spared, because there were no other keys
	takesLimiters bool
	// the sampled keys that may be chosen, in the order of databases and positions
	targets []sampledKey
	// the keys through which the hand moves, or nil for all keys (evict_timed.go)
	timed *timedKeys
	// the average size of a sampled key, in bytes
	keyBytes float64

	threshold uint64
	tieShare  float64 // the fraction of keys with a score equal to threshold that is chosen
	tieCredit float64 // accumulates tieShare; a tied key is chosen whenever it reaches 1

	scanned, maxScanned int // records that have been examined under this plan, and after which it is renewed
}

const (
	sampleRuns   = 32  // runs of coldRunLength records each
	handStep     = 256 // records that are scored under one acquisition of the lock
	maxHandSteps = 32  // per call of Next
	// A step is fruitless if it finds fewer than one victim in this many records.
	fruitlessRatio = 128

	// A plan is renewed after this many records or seconds, or this part of a turn.
	planRecords     = 1 << 16
	planSeconds     = 10
	planTurnDivisor = 4
	// A plan that takes rate limiters is renewed sooner, since other keys may have been added.
	limiterPlanSeconds = 1

	rankShift = 32 // under LRU and LFU, a score has the rank above the stamp
	keepScore = 0  // the score of keys that must not be chosen
)

// scoredRecord is a stored key with its eviction score.
type scoredRecord struct {
	storedRecord
	db    int
	score uint64
}

// sampledKey is the part of a scoredRecord that a plan needs.
type sampledKey struct {
	db       int
	position store.Position
	bytes    int64
	score    uint64
}

// NewHand returns a Hand at the start of each database.
func (v *Victims) NewHand() *Hand { return &Hand{victims: v} }

// SetPace makes Next call pace every few dozen microseconds, without holding a lock.
func (h *Hand) SetPace(pace func()) { h.reader.pace = pace }

// Choice is a batch of keys to evict.
type Choice struct {
	Keys  []Key
	Bytes int64 // their estimated size
	// Exhausted reports that no key can be evicted. If it is false and Keys is empty, another call may find some.
	Exhausted bool
}

// Next chooses keys that take about want bytes, but at most maxKeys, and fewer after a bounded amount of work. They are
// among the given share of all stored bytes that the rule rates worst, and among twice that share of the bytes that it may
// evict. A smaller share follows the rule more closely, and a larger one frees more space per compaction. The caller evicts
// the keys before it calls Next again.
func (h *Hand) Next(rule EvictionRule, share float64, want int64, maxKeys int) (c Choice, err error) {
	h.victims.ks.applyWholeBacklog()
	v, p := h.victims, &h.plan
	if rule != v.rule {
		v.rule, v.pool = rule, nil
	}
	age := v.ks.usage.clock.Load() - h.sampledAt
	stale := p.scanned >= p.maxScanned || age >= planSeconds || p.takesLimiters && age >= limiterPlanSeconds
	if stale || p.rule != rule || p.share != share || len(p.targets) == 0 {
		if err := h.makePlan(rule, share, false); err != nil {
			return c, err
		}
	}
	for len(p.targets) == 0 { // the sample has no evictable key, but a wider search of the front may find some
		c.Keys, c.Exhausted, err = v.choose(rule, want, maxKeys, p.takesLimiters)
		if len(c.Keys) > 0 || err != nil || !v.sawLimiter {
			c.Bytes = v.ks.InMemory(c.Keys) + int64(len(c.Keys))*front.EntryBytes(0, 0, 0)
			return c, err
		}
		if err := h.makePlan(rule, share, true); err != nil {
			return Choice{}, err
		}
	}
	c.Exhausted, v.takesLimiters = false, p.takesLimiters
	clear(v.chosen)
	var left int64
	c.Keys, left = v.chooseNotes(want, maxKeys)
	c.Bytes = want - left
	steps := maxHandSteps
	if p.timed != nil {
		steps = min(steps, 2+p.timed.count/handStep) // about one turn
	}
	for step := 0; step < steps && c.Bytes < want && len(c.Keys) < maxKeys; step++ {
		if err := h.step(&c, want, maxKeys); err != nil {
			return c, err
		}
	}
	if len(c.Keys) == 0 {
		p.targets = nil // the sample is outdated
	}
	return c, nil
}

// sample returns scored samples of the stored keys. If it has listed the keys with a TTL, it returns that list too.
func (h *Hand) sample() (sample []sampledKey, timed *timedKeys, err error) {
	v := h.victims
	h.sampledAt = v.ks.usage.clock.Load()
	sample = make([]sampledKey, 0, sampleRuns*coldRunLength)
	add := func(db int, list []storedRecord) {
		h.scored = h.appendScored(h.scored[:0], db, list)
		for _, r := range h.scored {
			sample = append(sample, sampledKey{db, r.position, r.bytes, r.score})
		}
	}
	runs, prefersIndex := v.sampleSize()
	if prefersIndex {
		timed, _ = h.listTimedKeys() // if the index is damaged, the keys may still be readable
	}
	if timed != nil {
		err := h.sampleTimedKeys(timed, add)
		if err != nil || runs == maxSampleRuns || v.listsMostCandidates(timed, len(sample)) {
			return sample, timed, err
		}
		sample = sample[:0]
	}
	for range runs {
		db := v.randomDB()
		list, err := v.sampleRun(&h.reader, db, coldRunLength)
		if err != nil {
			return nil, nil, err
		}
		add(db, list)
	}
	return sample, nil, nil
}

// makePlan samples the stored keys, and sets the threshold above which the given share of their bytes lies.
func (h *Hand) makePlan(rule EvictionRule, share float64, takesLimiters bool) error {
	v := h.victims
	v.takesLimiters = takesLimiters
	sample, timed, err := h.sample()
	if err != nil {
		return err
	}
	slices.SortFunc(sample, func(a, b sampledKey) int { return cmp.Compare(b.score, a.score) })
	p := evictionPlan{rule: rule, share: share, takesLimiters: takesLimiters, timed: timed, tieCredit: 0.5}
	p.maxScanned = int(min(max(v.keyCount()/planTurnDivisor, int64(len(sample))), planRecords))
	var all, evictable int64
	for _, r := range sample {
		all += r.bytes
		if r.score != keepScore {
			evictable += r.bytes
		}
	}
	p.keyBytes = float64(all) / float64(max(len(sample), 1))
	want := float64(share * float64(min(all, 2*evictable)))
	chosen := 0
	for chosen < len(sample) && sample[chosen].score != keepScore && want > 0 {
		p.threshold = sample[chosen].score
		size := 0.0
		for ; chosen < len(sample) && sample[chosen].score == p.threshold; chosen++ {
			size += float64(sample[chosen].bytes)
		}
		// The keys ahead of the hand have aged for a whole turn, so twice the share is above the threshold there.
		// Keys that only tie are spread evenly, and are thinned out by as much.
		p.tieShare = min(2*want/size, 1)
		want -= size
	}
	p.targets = slices.Clone(sample[:chosen])
	slices.SortFunc(p.targets, compareTargets)
	h.plan = p
	return nil
}

func compareTargets(a, b sampledKey) int {
	return cmp.Or(cmp.Compare(a.db, b.db), compareInNamespace(a.position, b.position))
}

// nextTarget returns the position of the first sampled victim of a database at or after its cursor, or else that of its
// first one. The database has one.
func (h *Hand) nextTarget(db int) store.Position {
	targets := h.plan.targets
	i, _ := slices.BinarySearchFunc(targets, sampledKey{db: db, position: h.cursors[db]}, compareTargets)
	if i == len(targets) || targets[i].db != db {
		i, _ = slices.BinarySearchFunc(targets, sampledKey{db: db}, compareTargets)
	}
	return targets[i].position
}

// step examines the next keys of one database, and adds the victims among them to c. Databases are chosen in proportion
// to their sampled victims. If victims are rare, as with hash tags, the hand jumps to the next sampled one.
func (h *Hand) step(c *Choice, want int64, maxKeys int) error {
	v, p := h.victims, &h.plan
	db := p.targets[v.random()%uint64(len(p.targets))].db
	cursor := &h.cursors[db]
	if h.fruitless[db] {
		*cursor = h.nextTarget(db)
	}
	stored := v.ks.stored.Load()
	list, next, err := h.readStep(db, *cursor)
	if err != nil {
		*cursor = store.Position{Slot: (cursor.Slot + front.Slots/64) % front.Slots} // get past a damaged block
		return err
	}
	*cursor = next
	p.scanned += len(list)
	h.scored = h.appendScored(h.scored[:0], db, list)
	chosen := h.scored[:0]
	h.fruitless[db] = len(list) == handStep
	for _, r := range h.scored {
		if c.Bytes >= want || len(c.Keys) >= maxKeys {
			*cursor, h.fruitless[db] = r.position, false
			break
		}
		if p.shouldEvict(r.score) && v.markChosen(Key{db, r.key}) {
			if r.partial {
				victim := []storedRecord{r.storedRecord}
				v.ks.addNodeBytes(victim) // only for victims, because each root takes a read
				r.bytes = victim[0].bytes
			}
			c.Keys, c.Bytes = append(c.Keys, Key{db, bytes.Clone(r.key)}), c.Bytes+r.bytes
			chosen = append(chosen, r)
		}
	}
	h.fruitless[db] = h.fruitless[db] && len(chosen)*fruitlessRatio < handStep
	v.ks.keepHeads(chosen, stored)
	return nil
}

// readStep returns the stored keys of one step, and the position of the next one, which is zero after the last.
func (h *Hand) readStep(db int, from store.Position) (list []storedRecord, next store.Position, err error) {
	ks := h.victims.ks
	ks.mu.RLock()
	from.Namespace = ks.mu.dbs[db].Number
	ks.mu.RUnlock()
	if h.plan.timed == nil {
		list, err = h.reader.readForEviction(ks, db, from, handStep+1)
		if len(list) > handStep {
			list, next = list[:handStep], list[handStep].position
		}
		return list, next, err
	}
	positions := h.plan.timed.from(db, from, handStep+1)
	if len(positions) == 0 || positions[0].Namespace != from.Namespace { // the database may have been flushed or swapped
		return nil, next, nil
	}
	if len(positions) > handStep {
		positions, next = positions[:handStep], positions[handStep]
	}
	list, err = h.reader.readAt(ks, db, positions)
	return list, next, err
}

// keepHeads keeps the heads of cold keys in memory, so that their eviction need not read them again. stored is the value
// of Keyspace.stored from before they were read. While it is the same, no entry that is newer can have left the front.
func (ks *Keyspace) keepHeads(records []scoredRecord, stored *StoredData) {
	if len(records) == 0 {
		return
	}
	ks.mu.Lock()
	defer ks.publishAndUnlock()
	sp := ks.mu.dbs[records[0].db]
	if ks.stored.Load() != stored || sp.Number != records[0].position.Namespace {
		return
	}
	for _, r := range records {
		if l := ks.front.Find(sp, r.position.Slot, r.position.Hash, r.key); !l.Known() && len(r.head.Bytes) > 0 {
			ks.keepHeadLocked(&l, r.head)
		}
	}
}

// shouldEvict reports whether a key with this score is chosen. Of the keys exactly at the threshold, it chooses the
// fraction tieShare.
func (p *evictionPlan) shouldEvict(score uint64) bool {
	if score != p.threshold {
		return score > p.threshold
	}
	p.tieCredit += p.tieShare
	if p.tieCredit < 1 {
		return false
	}
	p.tieCredit--
	return true
}

// keyCount returns the number of keys in the databases that v covers.
func (v *Victims) keyCount() (n int64) {
	v.ks.mu.RLock()
	defer v.ks.mu.RUnlock()
	for db, sp := range v.ks.mu.dbs[:Databases] {
		if v.covers(db) {
			n += sp.Len()
		}
	}
	return n
}

// randomDB picks a database at random, weighted by its number of keys.
func (v *Victims) randomDB() int {
	if v.restricted {
		return v.onlyDB
	}
	v.ks.mu.RLock()
	defer v.ks.mu.RUnlock()
	var total int64
	for _, sp := range v.ks.mu.dbs[:Databases] {
		total += sp.Len()
	}
	n := int64(v.random() % uint64(max(total, 1)))
	for db, sp := range v.ks.mu.dbs[:Databases] {
		if n < sp.Len() {
			return db
		}
		n -= sp.Len()
	}
	return 0
}

// appendScored scores stored keys of a database and appends them to out. It skips keys that have been deleted.
func (h *Hand) appendScored(out []scoredRecord, db int, list []storedRecord) []scoredRecord {
	v := h.victims
	v.ks.mu.RLock()
	defer v.ks.mu.RUnlock()
	for _, r := range list {
		l, exists := v.ks.refreshRecordLocked(db, &r)
		if !exists {
			continue
		}
		// An inline value has no stamp. It borrows that of its neighbor in hash order, which is effectively a random key.
		h.lastStamp = cmp.Or(r.head.Stamp, h.lastStamp)
		score := uint64(keepScore)
		switch {
		case v.rule.Timed && r.expire == 0, !v.ownsKey(db, r.key):
		case v.isProtectedLocked(db, r.key, r.protected), v.spares(r.limiter), v.sparesJob(r.kind, r.expire):
		default:
			score = h.scoreLocked(&l, r.expire)
		}
		out = append(out, scoredRecord{r, db, score})
	}
	return out
}

// scoreLocked rates a key that may be evicted: first by the rule, and under LRU and LFU then by its stamp.
// The result is above keepScore.
func (h *Hand) scoreLocked(l *front.Loc, expire int64) uint64 {
	switch h.victims.rule.Prefer {
	case AnyKey:
		return keepScore + 1
	case SoonestDue:
		return math.MaxUint64 - uint64(expire)
	}
	return uint64(h.victims.ks.rankLocked(l, h.victims.rule.Prefer, h.sampledAt))<<rankShift | (math.MaxUint32 - min(h.lastStamp, math.MaxUint32-1))
}

// rankLocked rates a key by its recency or frequency at a recent time. Higher ranks are evicted first.
func (ks *Keyspace) rankLocked(l *front.Loc, prefer Preference, at uint32) uint32 {
	const maxIdle = 1<<24 - 1
	u, f := &ks.usage, ks.front
	use, known := ks.residentUse(l)
	if !known {
		use, known = f.PastUse(l)
	}
	now := u.clock.Load()
	usedAt := front.UseTime(use, now)
	if !known && prefer != LeastFrequent {
		usedAt, known = f.ColdUseTime(l)
	}
	if !known {
		return math.MaxUint32
	}
	idle := min(at-min(usedAt, at), maxIdle)
	if prefer == LeastFrequent {
		return (math.MaxUint8-uint32(u.lfuParams().Frequency(use, now)))<<24 | idle
	}
	return idle
}
