// Package cluster has the tests that span the packages below it. Each of those imports only the ones above it:
//
//	metadata  the cluster metadata, its operations, validation and encoding; no I/O
//	plan      placement, room, reshards, merges and automatic balancing; no I/O
//	status    reports, their sentences, and recovery plans; no I/O
//	control   the meta group, and the API between nodes
//	agent     the loops that execute plans, moves and migrations
//	admin     the operator's API and its client
//
// Package logstream has what a backup needs to read a shard's log through either API.
package cluster
