// Package plan decides the changes that a cluster makes automatically, and checks whether an operator's change fits. Every
// decision is a pure function of the metadata and the nodes' reports, so a new leader simply continues. It does no I/O.
//
//	plan.go, balance.go       the replicas and leaders of all groups; readers.go and zones.go refine them
//	sizes*.go, room.go        the nodes' reports on their capacity and data, and the ledger that keeps plans within it
//	reshard.go, rehearsal.go  the steps that change the number of shards, and their dry run
//	autobalance*.go           the steps of automatic balancing, which ../internal/autobalance chooses
//	merge.go                  merging the shards that a shrinking cluster does not need
//	no_backup.go              moving databases to the shards that their setting BACKUP requires
//	standby.go                the next step of a standby cluster
//	membership.go             the next step of a Raft group towards its desired replicas
//	fitness.go                the rule for leadership transfers, and the nodes' reports on their health
//	figures.go                read replicas and imbalance
package plan
