package node

import "github.com/larder-db/larder/lock"

type (
	openingLock struct{} // Node.Opening
	usesLock    struct{} // Shard.uses
)

var _ = lock.Order(openingLock{}, usesLock{})
