// Package agent has the goroutines that bring a cluster to the state that its metadata describes. Each step depends only
// on the metadata and the observed state, never on an earlier step, so after a crash the next leader simply continues.
//
//	agent.go                  running the planner, and changing Raft configurations
//	reshard.go, merge.go      executing reshards and merges
//	autobalance.go            executing automatic balancing; traffic.go checks its moves of databases
//	sizes_monitor.go          polling the nodes' sizes
//	migrate*.go               slot migrations, which the source's leader drives
package agent
