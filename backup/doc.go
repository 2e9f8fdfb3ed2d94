// Package backup keeps whole clusters in a place for backups, a folder say, and finds them again there.
//
// A backup is there once its manifest is. The manifest is written last, and only when all parts are stored. So whatever
// fails, and whenever the machine stops, there is a whole backup or none.
//
// Objects:
//
//	larder.json                                  {"format": 1}: this is a place for Larder's backups
//	<cluster>/backups/<name>/shard-<n>/000000.part …
//	<cluster>/backups/<name>/shard-<n>/<stretch>.log  the shard's log from there to a mark, where there are several shards
//	<cluster>/backups/<name>/manifest.json       {"sha256": of the manifest's text, "manifest": what belongs to the backup}
//	<cluster>/log/shard-<n>/<stretch>.log        entries of the shard's log (stretch.go)
//	<cluster>/marks/<time>-<name>.json           a named cut through the logs of all shards (marks.go)
//	<cluster>/standby/<time>.json                a cut whose logs are stored, with the ACL users (standby.go, users.go)
//	<cluster>/writers/<node>/<sequence>          the claim of the data directory that writes in a node's name (writer.go)
//
// The cluster is its ID, of 40 hexadecimal digits. A name is the time of the backup's beginning and four digits drawn at
// random: 20261218T033657Z-7f3a. The parts of a shard, one after the other, are one stream of package snapshot. They are cut
// between its frames and have at most 64 MiB. The manifest is type Manifest as JSON. Sizes and sums are those of what is stored,
// also where it is encrypted (seal.go).
//
// Every release reads the backups of all earlier ones. testdata has one of each format, which a test restores.
//
//	bucket.go             where objects are kept: folder.go, s3.go; buckettest has one in memory
//	manifest.go           what a backup consists of
//	take.go, parts.go     taking one, and reading its shards
//	follow.go             the logs of several shards, up to one moment
//	stretch.go            the log between backups
//	marks.go              named cuts through it
//	history.go, plan.go   what can be restored, and how
//	standby.go            complete marks; follower.go finds the newest one that a standby can reach
//	listing.go            listings that start and stop where they need to
//	search.go             reading all that there is of the log
//	entries.go, moment.go reading the log up to a cut; moments as text
//	seal.go               encryption
//	place.go, check.go    finding them, and what is wrong with them
//	pace.go, patient.go   bounds on bytes a second, and on how long an operation takes
//	retry.go, steady.go   what is tried again after a failure, and for how long
//	prune.go              deleting what is no longer needed
package backup
