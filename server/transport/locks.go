package transport

import "github.com/larder-db/larder/internal/lock"

type (
	sleepLock  struct{} // Loop.sleep, under which a visitor may take any lock of the loop
	serverLock struct{} // Server.mu
	streamLock struct{} // stream.mu, under which the queue takes and releases blocks of the spool
)

var _ = lock.Order(sleepLock{}, serverLock{}, streamLock{})
