// Package control reads and changes the cluster metadata through the meta group, and implements the API between nodes.
//
// A new operation of the API is a Route in routes.go, with its types and its handler in the file of its subject. The
// previous release decodes most requests strictly.
//
//	meta*.go                  reading and updating the metadata
//	routes.go                 the operations of the API; server.go serves them, and client.go sends them
//	meeting.go, addresses.go  bootstrapping a cluster together, and finding members that have moved
//	incarnation.go            refusing a second process with a node's identity
//	survey.go                 collecting the nodes' status; sizes.go, health.go and traffic.go collect their reports
//	shard_log.go              proposing a migration's commands; remote_log.go reaches the target shard's leader
//	fences.go                 the fences of recovered shards, and the replicas that have survived
//	source.go, snapshots.go   reading shards for backups through any node
//	logs.go, log_lease.go     reading and retaining their logs; sync_log.go syncs them
//	restore_points.go         consistent cuts through the logs of all shards
//	clock.go, scrub.go        comparing the nodes' clocks and data
//	upgrade.go                finalizing an upgrade
//
// locks.go has the lock order.
package control
