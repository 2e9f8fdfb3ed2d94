package session

import (
	"github.com/larder-db/larder/server/session/internal/accounts"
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
