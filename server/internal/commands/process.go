package commands

import (
	"fmt"
	"sync/atomic"

	"github.com/larder-db/larder/server/internal/coordinator"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session"
)

// Process is the process-wide state of the server commands.
type Process struct {
	coordinator *coordinator.Service // see StartCoordinator

	// SkipShutdownDelay, if set, is called by SHUTDOWN NOW.
	SkipShutdownDelay func()

	runID    string
	Accepted atomic.Int64 // client connections accepted
	// client connections refused
	Refused    atomic.Int64
	supervisor atomic.Pointer[string]
	stop       func(save bool)
	failover   failoverState
	migrations *migrationPool
	replicas   replicationBacklog // the replication stream for Redis replicas
}

// NewProcess returns a Process with a random run ID. SHUTDOWN calls stop, whose argument requests a final checkpoint.
func NewProcess(stop func(save bool)) *Process {
	return &Process{runID: fmt.Sprintf("%016x%016x%08x", node.RandomID(), node.RandomID(), uint32(node.RandomID())), stop: stop, migrations: newMigrationPool()}
}

// Close cancels any running FAILOVER and MIGRATE, and stops recording for Redis replicas. No command may run during or
// after the call.
func (p *Process) Close() {
	if cancel := p.failover.cancel.Load(); cancel != nil {
		(*cancel)()
	}
	p.migrations.close()
	p.replicas.close()
}

// Families returns the descriptors of all server commands, except the transaction commands, which package session
// defines.
func (p *Process) Families() [][]session.Descriptor {
	return [][]session.Descriptor{connectionDescriptors, aclDescriptors, p.migrateDescriptors(), clientDescriptors, p.configDescriptors(), commandDescriptors, p.adminDescriptors(), moduleDescriptors, p.infoDescriptors(), fieldsetDescriptors(), debugDescriptors,
		scriptDescriptors, functionDescriptors, p.cacheDescriptors(), databaseDescriptors, p.prefixDescriptors(), clusterDescriptors, p.replicationDescriptors(), p.syncDescriptors(), waitDescriptors, sentinelDescriptors, pubsubDescriptors, p.searchDescriptors(), p.feedDescriptors()}
}
