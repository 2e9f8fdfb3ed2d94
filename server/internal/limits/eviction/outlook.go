package eviction

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/work"
)

// outlookSurveyInterval is how often the ranks of a cache's keys are sampled while keys are in use.
const outlookSurveyInterval = 5 * time.Second

// outlookSurvey keeps a shard's predictions of hit rates current. Only LimitDatabases uses it.
type outlookSurvey struct {
	job     local.Job
	nextAt  time.Duration // uptime
	lastUse uint32        // keyspace.Keyspace.LastUse at the last survey
}

// surveyOutlooks occasionally starts to sample the databases that may lose keys.
func (sh *Shard) surveyOutlooks(p *Policy) {
	s, keys, now := &sh.outlook, sh.Engine.Keys(), process.Uptime()
	if !p.Evicts || now < s.nextAt || keys.LastUse() == s.lastUse || sh.Engine.Behind() {
		return
	}
	s.nextAt, s.lastUse = now+outlookSurveyInterval, keys.LastUse()
	sh.Start(&s.job, func(ctx context.Context) {
		pace := sh.ev.node.NewTask(work.DatabaseCount).Step
		for db, size := range keys.DatabaseSizes() {
			if d := p.database(db); d.evicts && size.Keys > 0 && ctx.Err() == nil {
				limit := keyspace.ShareOfLimit(d.maxBytes, size.Slots)
				_ = keys.SurveyOutlook(db, limit, d.rule.Prefer, rand.Uint64, pace) // the store reports damage by itself
			}
		}
	})
}

// Outlook returns the statistics on the evictions from a database, for the shards that this node has. ok is false if there are none.
func (ev *Evictor) Outlook(db int) (sum keyspace.Outlook, ok bool) {
	ev.Shards.Each(func(sh *Shard) {
		if o, has := sh.Engine.Keys().Outlook(db); has {
			sum.Add(o)
			ok = true
		}
	})
	return sum, ok
}
