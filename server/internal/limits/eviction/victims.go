package eviction

import (
	"cmp"
	"math/rand/v2"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/work"
)

// chooser selects keys to evict from one database, or from all.
type chooser struct {
	victims *keyspace.Victims
	hand    *keyspace.Hand
}

// allDatabases is the argument of chooserSet.of for a chooser that covers every database.
const allDatabases = -1

// chooserSet has the choosers of one goroutine, by database. The zero value is ready to use.
type chooserSet struct{ byDatabase map[int]*chooser }

// of returns the chooser for a database, or for allDatabases.
func (s *chooserSet) of(sh *Shard, db int) *chooser {
	if s.byDatabase == nil {
		s.byDatabase = map[int]*chooser{}
	}
	if s.byDatabase[db] == nil {
		v := sh.Engine.Keys().NewVictims(rand.Uint64)
		if db != allDatabases {
			v.RestrictTo(db)
		}
		s.byDatabase[db] = &chooser{v, v.NewHand()}
	}
	s.byDatabase[db].hand.SetPace(sh.ev.node.NewTask(work.Eviction).Step) // an older one would count the time since the last batch as work
	return s.byDatabase[db]
}

// chooseInMemory chooses keys that take about want bytes of memory.
func (c *chooser) chooseInMemory(rule keyspace.EvictionRule, want int64) (choice keyspace.Choice, err error) {
	choice.Keys, choice.Exhausted, err = c.victims.Choose(rule, want, MaxBatchKeys)
	return choice, err
}

// chooseAnywhere chooses keys of about want bytes, with the method that suits the place where they are.
func (c *chooser) chooseAnywhere(rule keyspace.EvictionRule, want int64) (keyspace.Choice, error) {
	if c.victims.AllWarm() {
		return c.chooseInMemory(rule, want)
	}
	return c.hand.Next(rule, governor.TableVictimShare, want, MaxBatchKeys)
}

// chooseForNode chooses keys to evict at a limit of the node, by calling choose. They come from the first database in evictionOrder
// that yields any. timed reports whether only keys with a TTL may be evicted.
func (sh *Shard) chooseForNode(s *chooserSet, p *Policy, choose func(*chooser, keyspace.EvictionRule) (keyspace.Choice, error)) (choice keyspace.Choice, timed bool, err error) {
	keys := sh.Engine.Keys()
	sizes := keys.DatabaseSizes()
	if len(p.databases) == 0 && countUsed(sizes) <= 1 && keys.Claimed().IsZero() {
		choice, err = choose(s.of(sh, allDatabases), p.rule)
		return choice, p.rule.Timed, err
	}
	exhausted := true
	for _, db := range evictionOrder(p, sizes, keys.Queues()) {
		if keys.Claimed().Has(db) {
			continue
		}
		rule := p.database(db).rule
		if choice, err = choose(s.of(sh, db), rule); err != nil || len(choice.Keys) > 0 {
			return choice, rule.Timed, err
		}
		exhausted = exhausted && choice.Exhausted
	}
	return keyspace.Choice{Exhausted: exhausted}, false, nil
}

// countUsed returns the number of databases that have keys or remnants.
func countUsed(sizes []keyspace.DatabaseSize) (n int) {
	for _, s := range sizes {
		if s.Keys+s.Remnants > 0 {
			n++
		}
	}
	return n
}

// evictionOrder returns the databases whose policies let them lose keys, starting with the one that is furthest above
// its share. A database's share is its limit, or else the average size of the databases that have keys. Queues come last.
func evictionOrder(p *Policy, sizes []keyspace.DatabaseSize, queues keyspace.DatabaseSet) (order []int) {
	var total, used float64
	for db, s := range sizes {
		if d := p.database(db); s.Keys+s.Remnants > 0 {
			total, used = total+float64(s.Bytes), used+1
			if d.evicts && (!d.rule.Timed || s.Timed+s.Remnants > 0) {
				order = append(order, db)
			}
		}
	}
	fill := func(db int) float64 {
		return float64(sizes[db].Bytes) / cmp.Or(float64(p.database(db).maxBytes)*float64(sizes[db].Slots)/keyspace.SlotCount, total/used, 1)
	}
	rank := func(db int) int {
		if queues.Has(db) {
			return 1
		}
		return 0
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Or(rank(a)-rank(b), cmp.Compare(fill(b), fill(a))) })
	return order
}
