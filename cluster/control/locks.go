package control

import "github.com/larder-db/larder/internal/lock"

type metadataLock struct{} // Meta.mu

var _ = lock.Order(metadataLock{})
