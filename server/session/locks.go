package session

import "github.com/larder-db/larder/lock"

type (
	outboxLock struct{} // outbox.mu
)

var _ = lock.Order(outboxLock{})
