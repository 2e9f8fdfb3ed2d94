// Package archiver writes a running node's data to the backup location that backup-to names. Package backup defines
// the objects that are stored there; this package decides when they are written, and by which node.
//
//	location        opening backup-to, and the claim that keeps a copy of the data directory from writing there
//	scheduler       scheduled and requested backups, and pruning; on the meta group's leader
//	archive         uploading a shard's log; on that shard's leader
//	restore_points  complete restore points for standby clusters, and named ones
//	api             the backup calls of the control and admin APIs
//
// Writes never wait for the backup location. Requests to it run on a bounded number of goroutines, which hold no mutex
// and keep no shard open, because I/O on an unreachable file system cannot be cancelled.
//
// The package reaches its node only through the Node interface.
package archiver
