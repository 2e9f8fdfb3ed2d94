package session

import (
	"github.com/larder-db/larder/server/session/internal/scriptcache"
	"github.com/larder-db/larder/server/session/internal/workers"
)

// The types of this file are defined in internal packages. Handlers of server commands and released programs use these names.

// Workers runs jobs that may wait for the disk or take long, off the event loops.
type Workers = workers.Pools

// NewWorkers returns idle pools of workers.
func NewWorkers() *Workers { return workers.New() }

// Scripts is the script cache for EVALSHA.
type Scripts = scriptcache.Cache
