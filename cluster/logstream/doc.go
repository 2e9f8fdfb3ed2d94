// Package logstream decodes the stream in which a node sends a range of a shard's log, and names the lease under which the
// node retains the rest. control/logs.go has the format.
package logstream
