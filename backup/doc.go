// Package backup writes backups and archived logs of whole clusters to a backup location, such as a directory
// or an S3 prefix, and finds and reads them for restores and standby clusters.
//
// A backup exists once its manifest does. The manifest is written last, after all parts are stored, so any failure or
// crash leaves either a complete backup or none.
//
// A location contains these objects:
//
//	larder.json                                     {"format": 1}; identifies a Larder backup location
//	<cluster>/backups/<name>/shard-<n>/000000.part  the first part of a shard's snapshot, and so on
//	<cluster>/backups/<name>/shard-<n>/<chunk>.log  with several shards: the log from the snapshot to a restore point
//	<cluster>/backups/<name>/manifest.json          {"sha256": checksum of the manifest's text, "manifest": a Manifest}
//	<cluster>/log/shard-<n>/<chunk>.log             a chunk of the shard's archived log (log_chunk.go)
//	<cluster>/marks/<time>-<name>.json              a named restore point, with the ACL users (restore_points.go, users.go)
//	<cluster>/standby/<time>.json                   a complete restore point, with the ACL users (standby.go, users.go)
//	<cluster>/clock/<description>                   entries that were stamped while a clock was wrong (clock_errors.go)
//	<cluster>/corrections/<description>             corrections of a shard's clock (clock_corrections.go)
//	<cluster>/branches/<description>                where a shard's log has continued without some entries (branch.go)
//	<cluster>/gaps/<description>                    entries that were skipped or pruned (gaps.go)
//	<cluster>/writers/<node>/<sequence>             the claim of the data directory that writes as this node (writer.go)
//	<cluster>/replaced-by/<cluster>                 a standby that has been promoted in its place (replaced.go)
//	<cluster>/predecessor                           the cluster from which this one was restored (lineage.go)
//	<cluster>/origin.json                           the same, with the position of each shard (lineage.go)
//	<cluster>/fork                                  the predecessor's last claim when this cluster began as its copy (lineage.go)
//
// <cluster> is the cluster ID, 40 hexadecimal digits. A backup's name is its start time and four random hexadecimal
// digits, such as 20261218T033657Z-7f3a. The parts of a shard, concatenated, form one stream in the format of package
// snapshot. They are split at frame boundaries and hold at most 64 MiB each. Sizes and checksums refer to the stored
// bytes, after any encryption (seal.go).
//
// Every release reads the backups of all earlier releases. testdata has a backup in each format, which a test restores.
//
//	bucket.go             the object store interface; see folder.go, s3.go and package buckettest
//	manifest.go           the contents of a backup
//	take.go, parts.go     taking a backup, and writing and reading its parts
//	follow.go             fetching the logs that bring a backup's shards to one restore point
//	log_chunk.go          log chunks
//	restore_points.go     restore points
//	order.go              the order of backups and restore points
//	chain.go              the planner: which objects form a shard's history
//	history.go, spans.go  which states can be restored
//	timeline.go           the time of the whole cluster, across steps of its clock; see also timeline_origin.go
//	resolve.go            the meaning of a target's date
//	plan.go, plan_cuts.go how to restore a target; plan_points.go finds the restore points before it
//	plan_skipped.go       whether a plan may skip a faulty backup
//	plan_complete.go      whether a plan reaches its target
//	plan_empty.go         shards that a recovery has emptied
//	plan_shard.go         the plan for one shard of an existing cluster
//	lineage.go            which cluster has replaced which; lineage_activity.go finds when one stopped
//	read_result.go        absent, damaged and unreadable objects; cold.go detects cold storage
//	topology.go           shards that were added or removed after a backup
//	handover.go           cuts that leave each migrating slot with one owner
//	standby.go            complete restore points; follower.go finds the newest one that a standby can reach
//	listing.go            bounded listings
//	search.go             reading the archived log across holes
//	entries.go            reading consecutive log chunks
//	dates.go              wrong dates that no correction explains
//	moment.go             formatting and parsing points in time
//	check_history.go      verifying the archived log and the restore points
//	omitted.go            databases with BACKUP no
//	seal.go               encryption
//	location.go, check.go opening a location, and listing and verifying its backups
//	pace.go, patient.go   rate limits and timeouts for buckets
//	retry.go, steady.go   retries
//	prune.go              retention; prune_dates.go determines the age of backups
package backup
