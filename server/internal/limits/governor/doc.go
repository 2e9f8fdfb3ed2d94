// Package governor decides what a node does at its limits of disk space, memory and write rate. It has no goroutines,
// files, locks or clock: the node and its components observe, call the functions here, and execute the results. Package
// diskspace does so for the disk and its garbage, and package eviction for evictions. Times are uptimes,
// and sizes are in bytes. The thresholds are in thresholds.go.
//
// [Plan] turns the previous [Decision] and an [Observation] into the next one. The node publishes it through one pointer,
// from which admission, background work and INFO read it. The state of a [Shard] can change with every command, so it is
// not part of the decision, but an argument of [Decision.Refuse] and [Decision.Hold].
//
// # As the data approaches the bound
//
// The bound is maxdisk. Without maxdisk, a node that has an evicting policy takes a share of its file system, and a node
// without one has no bound. A cache is a node with an evicting policy. Reads and deletions are never refused because of
// the bound, but deletions wait whenever other writes do.
//
//	share of the bound
//	any     Stores that are half garbage are compacted. An idle node does so at a tenth, and shrinks its log (garbage_routine.go).
//	75 %    Stores compact in small steps, which need little additional space.
//	87.5 %  Leaders start to evict, if the policy allows it (eviction.go). This level and the next count the live data
//	        and the log. All others include garbage.
//	89 %    Leaders evict any excess at once, and slow down writes until they have.
//	90.6 %  Every replica of a cache frees garbage (garbage.go).
//	95.3 %  Every replica frees garbage, whatever the policy, and writes are slowed down (pressure.go). If there is
//	        nothing to free, a shard that cannot evict refuses writes that add data with OOM (admission.go).
//	100 %   Writes to a shard that cannot evict wait. After ten seconds, those that add data are refused with OOM.
//	106 %   Writes to a shard that can evict wait. After ten seconds without progress, they are refused likewise.
//
// A shard that has run out of keys counts as one that can evict while the node's other shards have enough to evict.
// Commands that drain a queue are still accepted while other writes are refused with OOM, up to a further sixteenth.
//
// # As the file system fills up
//
// Other programs can fill the file system at any time, so these rules (filesystem.go) apply regardless of the bound.
//
//  1. Checkpoints start early when the free space is getting short.
//  2. Writes that add data are refused with MISCONF while the free space is still enough for the next checkpoint and a
//     compaction. The node then frees all the garbage that it can. A cache without maxdisk skips these two stages, because
//     its bound follows the free space. It holds the room for a compaction instead (shrinking.go).
//  3. A write to a file that fails for lack of space uses the reserve, a set of placeholder files. Writes that add data are
//     refused with MISCONF until it is refilled, and so are all other writes except deletions, unless
//     stop-writes-on-bgsave-error is off.
//  4. Each consumer must leave a part of the reserve. Of the clients' writes, FLUSHDB and FLUSHALL are accepted longest.
//
// A leader also refuses writes that add data if its quorum needs a follower that is short of space. Writes resume
// automatically once there is room.
//
// # Garbage
//
// Deleted keys keep their space until a checkpoint and a compaction have run. One loop frees it on every replica, as
// [Decision.GarbageWork] says: all of it on a full file system, in small steps near the bound, and otherwise by whole stores.
//
// # Memory and overload
//
// maxmemory is divided among the shards (memory.go). Checkpoints free memory and bound the time of a restart
// (checkpoint.go). If they or other background work fall behind, writes are slowed down (pressure.go).
//
// # Other nodes
//
// A leader also keeps its shard within a fair part of the bound and the memory of followers that hold other shards
// (ceiling.go).
//
// # CPU
//
// Package work divides the CPUs. It shares the [Baseline] of latencies with the pacing of the disk.
//
// # Queues
//
// Work that clients abandon and retry under overload, such as TLS handshakes, waits in a [Queue] (queue.go). A [QueueShare] limits
// its CPU time while other work is delayed (queue_share.go).
//
// # Disk bandwidth
//
// If the log's syncs stall, background writes and the syncs themselves are paced (disk_pace.go, likewise). Package writepace
// observes and executes that.
//
// # Adding a user of disk space
//
// Files that last, and that shrink when keys are deleted, count against the bound:
//
//  1. Add a field to [Usage], and include it in [Usage.Total].
//  2. Fill it in observeUsage (server/internal/limits/diskspace/usage.go).
//  3. If the files grow with the keys, add them to the projection by which eviction steers
//     (server/internal/limits/diskspace/estimate.go).
//
// Temporary files do not count against the bound. Add a method to [Space] that limits them, as for repairs and incoming
// snapshots (space.go), and call it on the result of diskspace.Manager.MeasureSpace before writing. Without maxdisk, they
// lower a cache's bound like the files of any other program.
//
// Writes that must succeed even on a full file system go through diskspace.Reserve.
package governor
