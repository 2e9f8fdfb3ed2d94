// Package status turns the metadata and the nodes' answers into what an operator reads. It does no I/O.
//
//	node.go, backups.go, clock.go  what a node reports on itself
//	report*.go, progress.go        the status report, and estimates of progress
//	outlook*.go, links.go          its sentences: problems, bad links, and the effect of another failure
//	recovery_plan.go, remains.go   the sources from which dead shards are recovered
//	promotion.go, upgrade.go       whether a standby can be promoted, and an upgrade finalized
//	traffic.go                     the requests that a change of placement would affect
package status
