package transport

import "github.com/larder-db/larder/internal/lock"

type (
	serverLock struct{} // Server.mu
	streamLock struct{} // stream.mu, under which the queue takes and releases blocks of the spool
)

var _ = lock.Order(serverLock{}, streamLock{})
