package cluster

import "github.com/larder-db/larder/internal/lock"

type documentLock struct{} // Meta.mu

var _ = lock.Order(documentLock{})
