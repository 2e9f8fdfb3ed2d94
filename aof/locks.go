package aof

import "github.com/larder-db/larder/internal/lock"

type (
	policyLock  struct{} // Log.policyChange
	shardsLock  struct{} // Log.shards
	changeLock  struct{} // ShardLog.write
	entriesLock struct{} // ShardLog.mu
	pinLock     struct{} // segment.pin
	logLock     struct{} // Log.mu
)

var _ = lock.Order(policyLock{}, changeLock{}, shardsLock{}, entriesLock{}, logLock{}, pinLock{})
