package session

import "github.com/larder-db/larder/lock"

type (
	trackingLock struct{} // Tracking.mu
	outboxLock   struct{} // outbox.mu
)

var _ = lock.Order(trackingLock{}, outboxLock{})
