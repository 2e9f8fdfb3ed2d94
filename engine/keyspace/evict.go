package keyspace

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// Preference selects which keys are evicted first.
type Preference int

const (
	// LeastRecent prefers the key that has been idle longest (LRU).
	LeastRecent Preference = iota
	// LeastFrequent prefers the key that is accessed least often (LFU).
	LeastFrequent
	// AnyKey chooses keys at random.
	AnyKey
	// SoonestDue prefers the key that expires first.
	SoonestDue
)

// EvictionRule describes an eviction policy.
type EvictionRule struct {
	Prefer  Preference
	Timed   bool // evict only keys with a TTL
	Samples int  // keys sampled per database for each choice
}

// Victims chooses keys to evict. As in Redis, it samples keys, keeps the best candidates in a pool, and takes the best
// of the pool. The size of a chosen key is an estimate. Cold keys count as the least recently and least frequently
// used. Some keys are spared (evict_spared.go). Victims is not safe for concurrent use.
type Victims struct {
	sawProtected  bool // the search met a key that is protected from eviction, or spared a job
	sawLimiter    bool // the search spared a rate limiter
	takesLimiters bool // rate limiters are not spared
	sparesJobs    bool

	ks     *Keyspace
	random func() uint64
	rule   EvictionRule
	pool   []victim // ascending by score
	// keys chosen in this call, by keyName
	chosen      map[string]struct{}
	ttlCursors  [Databases]front.Place    // where the search for keys with a TTL resumes
	currentDB   int                       // the database that was sampled last, in round-robin order
	usedDBs     int                       // one more than the highest non-empty database
	noteCursors [Databases]store.Position // where the search for cold notes resumes
	// buffer for setKeyName
	keyName []byte

	restricted bool // only keys of onlyDB are chosen
	onlyDB     int
}

// victim is a candidate for eviction. Higher scores are evicted first.
type victim struct {
	Key
	score uint64
	bytes int64
}

const (
	evictionPoolSize = 16
	pickStep         = 16   // keys chosen per acquisition of the shared lock
	maxSampleScan    = 1024 // entries that one sample may skip: tombstones, and under a volatile policy keys without a TTL
	maxGrownSample   = 512  // keys in a sample that follows samples of spared keys
	sparseTTLRatio   = 32   // if fewer than one in this many keys have a TTL, searches resume at a cursor
	coldRunLength    = 64   // consecutive store records that are read from a random position
)

// NewVictims returns a Victims that draws random numbers from random.
func (ks *Keyspace) NewVictims(random func() uint64) *Victims {
	return &Victims{ks: ks, random: random, chosen: map[string]struct{}{}}
}

// RestrictTo makes v and its hands choose keys of one database only. It must be called before they are used.
func (v *Victims) RestrictTo(db int) { v.restricted, v.onlyDB = true, db }

// covers reports whether keys of a database may be chosen.
func (v *Victims) covers(db int) bool { return !v.restricted || db == v.onlyDB }

// AllWarm reports whether all keys that may be chosen are in memory.
func (v *Victims) AllWarm() bool {
	if all := v.ks.AllWarm(); all || !v.restricted {
		return all
	}
	v.ks.applyWholeBacklog()
	v.ks.mu.RLock()
	defer v.ks.mu.RUnlock()
	return v.ks.mu.dbs[v.onlyDB].AllComplete()
}

// Choose returns up to limit keys that the rule allows to evict, or fewer if those free want bytes. If it returns no
// keys, exhausted reports that no key can be evicted; otherwise another call may still find some.
func (v *Victims) Choose(rule EvictionRule, want int64, limit int) (keys []Key, exhausted bool, err error) {
	v.ks.applyWholeBacklog()
	keys, exhausted, err = v.choose(rule, want, limit, false)
	if len(keys) == 0 && err == nil && v.sawLimiter {
		return v.choose(rule, want, limit, true)
	}
	return keys, exhausted, err
}

// choose is one pass of Choose, which takes or spares rate limiters.
func (v *Victims) choose(rule EvictionRule, want int64, limit int, takesLimiters bool) (keys []Key, exhausted bool, err error) {
	if rule != v.rule || takesLimiters != v.takesLimiters {
		v.rule, v.takesLimiters, v.pool = rule, takesLimiters, nil
	}
	clear(v.chosen)
	v.sawProtected, v.sawLimiter = false, false
	keys, want = v.chooseNotes(want, limit)
	if keys, want, err = v.chooseCold(keys, want, limit); err != nil {
		return nil, false, err
	}
	for more := true; more && want > 0 && len(keys) < limit; {
		keys, want, more = v.chooseResident(keys, want, min(limit, len(keys)+pickStep))
	}
	if len(keys) == 0 && (rule.Prefer == AnyKey || rule.Prefer == SoonestDue && v.sawSpared()) { // all remaining keys may be cold
		if keys, want, err = v.chooseFromColdRuns(keys, want, limit); err != nil {
			return nil, false, err
		}
		if len(v.pool) > 0 {
			keys, _, _ = v.chooseResident(keys, want, min(limit, len(keys)+pickStep))
		}
	}
	return keys, len(keys) == 0 && (v.noCandidates() || v.sawProtected), nil
}

// chooseResidentNotes is chooseNotes for the notes in the front.
func (v *Victims) chooseResidentNotes(want int64, limit int) (keys []Key, left int64) {
	v.ks.mu.RLock()
	defer v.ks.mu.RUnlock()
	f := v.ks.front
	for db := range Databases {
		sp := v.ks.mu.dbs[notesDB(db)]
		for miss := 0; v.covers(db) && sp.Timed() > 0 && miss < maxFruitlessSamples && want > 0 && len(keys) < limit; miss++ {
			f.SampleFrom(sp, f.RandomPlace(sp, v.random(), v.random()), pickStep, maxSampleScan, true, func(s front.Sampled) {
				if want > 0 && len(keys) < limit && v.ownsKey(db, s.Key) && v.markChosen(Key{db, s.Key}) {
					keys, want, miss = append(keys, Key{db, bytes.Clone(s.Key)}), want-s.Bytes, -1
				}
			})
		}
	}
	return keys, want
}

// nodeBytes returns the total size of the nodes of a large collection, or 0 for other values. If the root has only an
// estimate, it assumes full nodes, since a size that is too low would make the caller evict too much.
func nodeBytes(it front.Item) int64 {
	const fullNode = 4000
	if it.Enc != value.Large {
		return 0
	}
	_, nodes, size := collection.Nodes(it.Value)
	if collection.SizeIsEstimate(it.Value) {
		size = max(size, int64(nodes)*fullNode)
	}
	return front.NodeDataBytes(nodes, size)
}

// noCandidates reports whether no database has a key that the rule could evict.
func (v *Victims) noCandidates() bool {
	v.ks.mu.RLock()
	defer v.ks.mu.RUnlock()
	for db := range Databases {
		if v.candidateCount(db) > 0 && v.ks.visibleLen(db) > 0 {
			return false
		}
	}
	return true
}

// ownsKey reports whether the shard owns the key's slot. No other key may be evicted.
func (v *Victims) ownsKey(db int, key []byte) bool {
	t := v.ks.SlotsOf(db)
	return t == nil || t.state[Slot(key)] == Owned
}

// candidateCount returns the number of keys in a database that may be chosen under the rule.
func (v *Victims) candidateCount(db int) int64 {
	switch sp := v.ks.mu.dbs[db]; {
	case !v.covers(db):
		return 0
	case v.rule.Timed:
		return sp.Timed()
	default:
		return sp.Len()
	}
}

// chooseResident appends resident keys, under the shared lock, until there are limit keys or want bytes are covered.
// more is false if sampling finds no further candidate.
func (v *Victims) chooseResident(keys []Key, want int64, limit int) (_ []Key, left int64, more bool) {
	v.ks.mu.RLock()
	defer v.ks.mu.RUnlock()
	v.usedDBs = v.ks.usedDatabasesLocked()
	for len(keys) < limit && want > 0 {
		x, ok := v.nextVictimLocked()
		if !ok {
			return keys, want, false
		}
		keys = append(keys, x.Key)
		want -= x.bytes
	}
	return keys, want, true
}

// maxFruitlessSamples is the number of consecutive samples without a new candidate after which a search gives up.
const maxFruitlessSamples = 16

// nextVictimLocked samples keys into the pool and takes out the best one that is still eligible. It returns false if it
// finds none. Samples grow while they contain only spared keys, which may far outnumber the others.
func (v *Victims) nextVictimLocked() (victim, bool) {
	samples := v.rule.Samples
	if v.rule.Prefer == AnyKey {
		samples = 1
	}
	for range maxFruitlessSamples {
		if v.rule.Prefer == AnyKey {
			v.sampleLocked(v.advanceDBLocked(), samples)
		} else {
			for db := range v.usedDBs {
				v.sampleLocked(db, samples)
			}
		}
		if v.sawSpared() {
			samples = min(2*samples, maxGrownSample)
		}
		for n := len(v.pool); n > 0; n = len(v.pool) {
			x := v.pool[n-1]
			v.pool = v.pool[:n-1]
			if v.stillEligibleLocked(x) && v.markChosen(x.Key) {
				return x, true
			}
		}
	}
	return victim{}, false
}

// advanceDBLocked moves on to the next database that has candidates, in round-robin order, and returns it.
func (v *Victims) advanceDBLocked() int {
	if v.restricted {
		return v.onlyDB
	}
	for range Databases {
		v.currentDB = (v.currentDB + 1) % Databases
		if v.candidateCount(v.currentDB) > 0 {
			break
		}
	}
	return v.currentDB
}

// markChosen records that a key has been chosen. It returns false if the key had been chosen already.
func (v *Victims) markChosen(k Key) bool {
	v.setKeyName(k.DB, k.Key)
	if _, taken := v.chosen[string(v.keyName)]; taken {
		return false
	}
	v.chosen[string(v.keyName)] = struct{}{}
	return true
}

// setKeyName encodes a database and key into v.keyName, for lookups in v.chosen.
func (v *Victims) setKeyName(db int, key []byte) {
	v.keyName = append(append(v.keyName[:0], byte(db)), key...)
}

// stillEligibleLocked reports whether a key from the pool still exists, may still be evicted, and has not lost score.
func (v *Victims) stillEligibleLocked(x victim) bool {
	f := v.ks.front
	if v.isProtectedLocked(x.DB, x.Key.Key, false) {
		return false
	}
	l := f.Find(v.ks.mu.dbs[x.DB], Slot(x.Key.Key), v.ks.hash(x.Key.Key), x.Key.Key)
	if !l.Known() && !l.HasHead() {
		return !l.Final()
	}
	it := f.Item(&l)
	if it.Tombstone || v.rule.Timed && it.Expire == 0 || v.spares(isLimiter(&it)) || v.sparesJob(it.Kind, it.Expire) {
		return false
	}
	return v.score(x.Key, f.Recency(&l), it.Expire) >= x.score
}

// score rates a key with the given recency word and expiry time under the rule. Higher scores are evicted first. The caller
// holds the shared lock.
func (v *Victims) score(k Key, use uint32, expire int64) uint64 {
	u := &v.ks.usage
	if byUse := v.rule.Prefer == LeastRecent || v.rule.Prefer == LeastFrequent; byUse && front.IsUnused(use) {
		return v.scoreUnused(&front.Loc{Space: v.ks.mu.dbs[k.DB], Hash: v.ks.hash(k.Key)})
	}
	switch now := u.clock.Load(); v.rule.Prefer {
	case LeastRecent:
		return uint64(front.Idle(use, now))
	case LeastFrequent:
		return math.MaxUint8 - uint64(u.lfuParams().Frequency(use, now))
	case SoonestDue:
		return math.MaxUint64 - uint64(expire)
	}
	return 0
}

// scoreUnused rates a key that has been loaded but not used, as after a restart. It ranks like a cold key.
func (v *Victims) scoreUnused(l *front.Loc) uint64 {
	u, f := &v.ks.usage, v.ks.front
	if use, ok := f.PastUse(l); ok && v.rule.Prefer == LeastFrequent {
		return math.MaxUint8 - uint64(u.lfuParams().Frequency(use, u.clock.Load()))
	}
	if at, ok := f.ColdUseTime(l); ok && v.rule.Prefer == LeastRecent {
		return uint64(u.clock.Load() - min(at, u.clock.Load()))
	}
	return math.MaxUint64
}

// sampleLocked offers a sample of a database's resident keys to the pool.
func (v *Victims) sampleLocked(db, samples int) {
	f, sp := v.ks.front, v.ks.mu.dbs[db]
	n := v.candidateCount(db)
	if n == 0 {
		return
	}
	visit := func(s front.Sampled) { v.offerToPool(db, s) }
	if v.rule.Timed && n < sp.Len()/sparseTTLRatio {
		v.ttlCursors[db] = f.SampleFrom(sp, v.ttlCursors[db], samples, maxSampleScan, true, visit)
		return
	}
	f.SampleFrom(sp, f.RandomPlace(sp, v.random(), v.random()), samples, maxSampleScan+samples, v.rule.Timed, visit)
}

// offerToPool adds an evictable key to the pool if the pool has room, or else in place of a key with a lower score.
func (v *Victims) offerToPool(db int, s front.Sampled) {
	if !v.ownsKey(db, s.Key) || v.isProtectedLocked(db, s.Key, false) || v.spares(isLimiter(&s.Item)) || v.sparesJob(s.Kind, s.Expire) {
		return
	}
	score := v.score(Key{db, s.Key}, s.Use, s.Expire)
	if len(v.pool) == evictionPoolSize && score <= v.pool[0].score {
		return
	}
	v.setKeyName(db, s.Key)
	if _, taken := v.chosen[string(v.keyName)]; taken {
		return
	}
	for _, x := range v.pool {
		if x.DB == db && bytes.Equal(x.Key.Key, s.Key) {
			return
		}
	}
	if len(v.pool) == evictionPoolSize {
		v.pool = slices.Delete(v.pool, 0, 1)
	}
	at, _ := slices.BinarySearchFunc(v.pool, score, func(x victim, score uint64) int { return cmp.Compare(x.score, score) })
	v.pool = slices.Insert(v.pool, at, victim{Key{db, bytes.Clone(s.Key)}, score, s.Bytes + nodeBytes(s.Item)})
}

// chooseCold appends cold keys. Under LRU and LFU they are chosen before all resident keys. Under the random policy
// they are chosen in proportion to their share of all keys. Under the TTL policy they are only offered to the pool.
func (v *Victims) chooseCold(keys []Key, want int64, limit int) (_ []Key, left int64, err error) {
	switch {
	case v.AllWarm():
		return keys, want, nil
	case v.rule.Prefer == SoonestDue:
		return v.chooseFromColdRun(keys, want, limit)
	case v.rule.Prefer == AnyKey:
		limit = int(float64(limit) * v.coldShare())
	}
	return v.chooseFromColdRuns(keys, want, limit)
}

// chooseFromColdRuns calls chooseFromColdRun until there are enough keys, or no more are found.
func (v *Victims) chooseFromColdRuns(keys []Key, want int64, limit int) (_ []Key, left int64, err error) {
	if v.AllWarm() {
		return keys, want, nil
	}
	for miss := 0; miss < maxFruitlessSamples && len(keys) < limit && want > 0; miss++ {
		before := len(keys)
		if keys, want, err = v.chooseFromColdRun(keys, want, limit); err != nil {
			return nil, 0, err
		}
		if len(keys) > before {
			miss = -1
		}
	}
	return keys, want, nil
}

// coldShare estimates the fraction of all keys that are cold.
func (v *Victims) coldShare() float64 {
	v.ks.mu.RLock()
	defer v.ks.mu.RUnlock()
	var all int64
	for _, sp := range v.ks.mu.dbs[:Databases] {
		all += sp.Len()
	}
	if all == 0 {
		return 0
	}
	return max(0, 1-float64(v.ks.front.Stats().Entries)/float64(all))
}

// chooseFromColdRun reads one run of store records from a random position, and appends the evictable cold keys among
// them. Under the TTL policy it offers them to the pool instead.
func (v *Victims) chooseFromColdRun(keys []Key, want int64, limit int) (_ []Key, left int64, err error) {
	db := v.advanceDB()
	list, err := v.sampleRun(new(runReader), db, coldRunLength)
	if err != nil {
		return nil, 0, err
	}
	v.ks.mu.RLock()
	defer v.ks.mu.RUnlock()
	sp := v.ks.mu.dbs[db]
	for _, r := range list {
		if len(keys) == limit || want <= 0 {
			break
		}
		l := v.ks.front.Find(sp, Slot(r.key), v.ks.hash(r.key), r.key)
		if l.HasHead() {
			r.expire = v.ks.front.Item(&l).Expire
		}
		switch {
		case l.Known() || l.Final() || v.rule.Timed && r.expire == 0 || !v.ownsKey(db, r.key):
		case v.isProtectedLocked(db, r.key, r.protected) || v.spares(r.limiter) || v.sparesJob(r.kind, r.expire):
		case v.rule.Prefer == SoonestDue:
			v.offerToPool(db, front.Sampled{Key: r.key, Item: front.Item{Kind: r.kind, Expire: r.expire}, Bytes: r.bytes})
		case v.markChosen(Key{db, r.key}):
			keys = append(keys, Key{db, r.key})
			want -= r.bytes
		}
	}
	return keys, want, nil
}

// advanceDB is advanceDBLocked under the shared lock.
func (v *Victims) advanceDB() int {
	v.ks.mu.RLock()
	defer v.ks.mu.RUnlock()
	return v.advanceDBLocked()
}

// sampleRun reads up to n consecutive keys of a database from a random position.
func (v *Victims) sampleRun(r *runReader, db, n int) (list []storedRecord, err error) {
	v.ks.mu.RLock()
	sp := v.ks.mu.dbs[db]
	at := store.Position{Namespace: sp.Number, Hash: v.random() >> (64 - cursorHashBits)}
	if keys := sp.Len(); keys > 0 {
		at.Slot, _ = sp.SlotAt(int64(v.random() % uint64(keys)))
	}
	v.ks.mu.RUnlock()
	if list, err = r.readForEviction(v.ks, db, at, n); err == nil && len(list) < n && (v.sparesJobs || v.sawSpared()) {
		// The few keys that are not spared may be the first ones, which runs rarely cover.
		var first []storedRecord
		first, err = new(runReader).readForEviction(v.ks, db, store.Position{Namespace: sp.Number}, n-len(list))
		list = append(list, first...)
	}
	v.ks.addNodeBytes(list)
	return list, err
}
