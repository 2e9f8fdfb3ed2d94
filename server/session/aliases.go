package session

import (
	"github.com/larder-db/larder/server/session/internal/accounts"
	"github.com/larder-db/larder/server/session/internal/commandlog"
	"github.com/larder-db/larder/server/session/internal/scriptcache"
	"github.com/larder-db/larder/server/session/internal/stats"
	"github.com/larder-db/larder/server/session/internal/workers"
)

// The types of this file are defined in internal packages. Handlers of server commands and released programs use these names.

// Workers runs jobs that may wait for the disk or take long, off the event loops.
type Workers = workers.Pools

// NewWorkers returns idle pools of workers.
func NewWorkers() *Workers { return workers.New() }

// Scripts is the script cache for EVALSHA.
type Scripts = scriptcache.Cache

// Accounts holds this node's current ACL users by name.
type Accounts = accounts.Registry

// Account is a stable reference to an ACL user whose rules may change.
type Account = accounts.Account

// Login is an authentication that several in-process connections share through Conn.User.
type Login = accounts.Login

// UserUsage holds a user's statistics on this node.
type UserUsage = accounts.Usage

// Audit is the audit log together with the selection of commands that it records.
type Audit = accounts.Audit

// CommandStat holds the statistics of one command. Its time is that of the execution, without waits.
type CommandStat = stats.CommandStat

// ErrorCounts counts error replies by code, for INFO errorstats.
type ErrorCounts = stats.ErrorCounts

// Fetched counts the replies of CACHE.FETCH by state.
type Fetched = stats.Fetched

// Lookups counts the keys that reads have found and have not found.
type Lookups = stats.Lookups

// ResponseTimes is a histogram of sampled response times.
type ResponseTimes = stats.ResponseTimes

// Totals holds the statistics of one event loop, or the sum over all loops.
type Totals = stats.Totals

// SlowLog is the slow log, or another log of COMMANDLOG.
type SlowLog = commandlog.SlowLog

// SlowEntry is an entry of a SlowLog.
type SlowEntry = commandlog.SlowEntry

// Indexes into Totals.PerSecond: the counters whose rates INFO shows.
const (
	RatedCalls    = stats.RatedCalls
	RatedIn       = stats.RatedIn
	RatedOut      = stats.RatedOut
	RatedTurns    = stats.RatedTurns
	RatedBusy     = stats.RatedBusy
	RatedPeersIn  = stats.RatedPeersIn
	RatedPeersOut = stats.RatedPeersOut
)

// ClassEnd returns the upper bound of a histogram bucket in microseconds, as LATENCY HISTOGRAM reports it.
func ClassEnd(class int) int64 { return stats.ClassEnd(class) }
