package eviction

import (
	"math/rand/v2"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/work"
)

// chooser selects keys to evict from one database.
type chooser struct {
	victims *keyspace.Victims
	hand    *keyspace.Hand
}

// scope is the set of keys from which a chooser selects.
type scope struct {
	db         int
	sparesJobs bool
	onlyTimed  bool // only keys with a TTL, whatever the rule
}

// chooserSet has the choosers of one goroutine. The zero value is ready to use.
type chooserSet struct{ byScope map[scope]*chooser }

// of returns the chooser for a scope.
func (s *chooserSet) of(sh *Shard, in scope) *chooser {
	if s.byScope == nil {
		s.byScope = map[scope]*chooser{}
	}
	c := s.byScope[in]
	if c == nil {
		v := sh.Engine.Keys().NewVictims(rand.Uint64)
		v.RestrictTo(in.db)
		if in.sparesJobs {
			v.SpareJobs()
		}
		c = &chooser{v, v.NewHand()}
		s.byScope[in] = c
	}
	c.hand.SetPace(sh.ev.node.NewTask(work.Eviction).Step) // an older one would count the time since the last batch as work
	return c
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

// maxAttempts is how often a search is repeated while it finds no key although there may be some.
const maxAttempts = 4

// search chooses one batch of keys of a shard.
type search struct {
	shard    *Shard
	choosers *chooserSet
	policy   *Policy
	choose   func(*chooser, keyspace.EvictionRule) (keyspace.Choice, error)
}

// in chooses keys within a scope.
func (s *search) in(within scope) (choice keyspace.Choice, err error) {
	c, rule := s.choosers.of(s.shard, within), s.policy.database(within.db).rule
	rule.Timed = rule.Timed || within.onlyTimed
	for range maxAttempts {
		choice, err = s.choose(c, rule)
		if err != nil || len(choice.Keys) > 0 || choice.Exhausted {
			break
		}
	}
	return choice, err
}

// exceptJobs chooses keys of a database, but no jobs.
func (s *search) exceptJobs(db int, hasJobs bool) (keyspace.Choice, error) {
	choice, err := s.in(scope{db: db, sparesJobs: hasJobs})
	if err != nil || len(choice.Keys) > 0 || !hasJobs || s.shard.Engine.Keys().DatabaseSize(db).Timed == 0 {
		return choice, err
	}
	return s.in(scope{db: db, onlyTimed: true}) // they are found even among very many jobs
}

// forDatabase chooses keys to evict at the limit of a database.
func (s *search) forDatabase(db int) (keyspace.Choice, error) {
	hasJobs := s.shard.ev.queues(s.policy).Has(db)
	choice, err := s.exceptJobs(db, hasJobs)
	if err != nil || len(choice.Keys) > 0 || !hasJobs {
		return choice, err
	}
	return s.in(scope{db: db})
}

// forNode chooses keys to evict at a limit of the node. They come from the first database in the ranking that yields any. Jobs
// come last, and only with takesJobs. timed reports whether only keys with a TTL may be evicted.
func (s *search) forNode(r *ranking, takesJobs bool) (choice keyspace.Choice, timed bool, err error) {
	order, exhausted := r.order(s.shard), true
	for _, db := range order {
		choice, err = s.exceptJobs(db, r.queues.Has(db))
		if err != nil || len(choice.Keys) > 0 {
			return choice, s.policy.database(db).rule.Timed, err
		}
		s.shard.noteOnlySpared(db)
		exhausted = exhausted && choice.Exhausted
	}
	for _, db := range r.queuesBySize(s.shard) {
		if !takesJobs { // the next ranking knows that only jobs are left here
			return keyspace.Choice{Exhausted: r.isInDoubt}, false, nil
		}
		choice, err = s.in(scope{db: db})
		if err != nil || len(choice.Keys) > 0 {
			return choice, false, err
		}
		exhausted = exhausted && choice.Exhausted
	}
	return keyspace.Choice{Exhausted: exhausted}, false, nil
}
