package raftfsm

import "github.com/larder-db/larder/internal/lock"

type (
	restartLock     struct{} // Group.restartMu
	applyLock       struct{} // fsm.mu
	directStoreLock struct{} // directSession.storeMu
	holdsLock       struct{} // Group.holds
	proposeLock     struct{} // Group.proposeMu
	gateLock        struct{} // gate.mu
	confirmerLock   struct{} // confirmer.mu
	readServerLock  struct{} // readServer.mu
	readClientLock  struct{} // readClient.mu
	inboxLock       struct{} // inbox.mu
	leaseLock       struct{} // leaseHolder.mu
	fenceLock       struct{} // termFence.mu
	stableLock      struct{} // groupStable.mu
)

var _ = lock.Order(restartLock{}, applyLock{}, directStoreLock{}, holdsLock{}, proposeLock{}, gateLock{}, confirmerLock{}, readServerLock{}, readClientLock{}, inboxLock{}, leaseLock{}, fenceLock{}, stableLock{})
