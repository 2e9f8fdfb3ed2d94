package simulation

import (
	"math/rand/v2"

	"github.com/larder-db/larder/integration/history"
)

// A feature is something that a seed may or may not have: a topology, a limit, a kind of data, an operation or a fault.
type feature struct {
	name string
	// percent is the chance that a large seed draws the feature, if it has drawn the features in needs and none that conflict.
	percent int
	needs   []string
	// replicated marks a feature that conflicts with single-node.
	replicated bool
	// maskedBy lists features with which the checks cannot see what this one provokes. One seed in focusOneIn has the
	// feature without them, whatever its percent.
	maskedBy []string

	// keys adds a kind of key to the cache workload, whose checks then apply to it.
	keys *keyKind
	// workload adds clients with checks of their own.
	workload func(*Run) workload

	// An operation runs in the background, concurrently with the faults, and may be rejected.
	operation func(*Run, history.Step, *rand.Rand) error
	// inject injects a fault. The description starts with skipped if the fault was not possible.
	inject func(*Run, history.Step, *rand.Rand) (description string, undo func())
	// impact limits the guarantees that the operation or the fault suspends.
	impact history.Impact
	// weight is the number of times that an operation is planned, and the relative frequency with which a fault is repeated.
	weight int
	// exclusive marks a fault that must not overlap with other faults.
	exclusive bool
	// early marks an exclusive fault that comes before all others, because it checks the progress of an otherwise healthy cluster.
	early bool
	// targetsLeader marks a fault that hits the leader half of the time, instead of a random node.
	targetsLeader bool
	// damages marks a fault after which nodes may report damage.
	damages bool
}

// features lists all features in the order in which they are drawn and set up. Those with only a name are read by
// the code that configures the clusters.
var features = []feature{
	// An ordinary day conflicts with so many features that it must be drawn before them.
	{name: "maxdisk", percent: 22},
	{name: "ordinary-day", percent: 20, needs: []string{"maxdisk"}, exclusive: true, inject: ordinaryDay},

	// Topology and configuration. The default is three nodes with one shard.
	{name: "single-node", percent: 14},
	{name: "shards", percent: 55, replicated: true},
	{name: "databases", percent: 50, replicated: true}, // without cluster mode; shards come and go
	{name: "lease-reads", percent: 35, replicated: true},
	{name: "follower-leases", percent: 70, replicated: true},
	{name: "five-voters", percent: 15, replicated: true},
	{name: "read-replica", percent: 20, replicated: true},
	{name: "replica-reads", percent: 80, replicated: true, workload: newReplicaReads},
	{name: "histories", percent: 35, workload: newHistories},

	// Limits.
	{name: "db-limit", percent: 75},
	{name: "db-directive", percent: 50, needs: []string{"db-limit"}},
	{name: "no-overflow", percent: 25},

	// Data.
	{name: "feeds", percent: 35, workload: newFeed},
	{name: "queues", percent: 45, workload: newQueue},
	{name: "forwarding", percent: 60, replicated: true, workload: newForwarding},
	{name: "no-replica", percent: 60, needs: []string{"forwarding"}}, // a further node, which has no replica of the shard
	{name: "stale-map", percent: 60, needs: []string{"shards"}, workload: newStaleMap},
	{name: "tracking", percent: 50, replicated: true, workload: newTracking},
	{name: "shared-connections", percent: 70, workload: newSharedConnections},
	{name: "database-ledger", percent: 70, needs: []string{"databases"}, workload: newLedger},
	{name: "huge-collection", percent: 30, workload: newHugeCollection},
	{name: "cold-scripts", percent: 30, workload: newColdScripts},
	{name: "search", percent: 50, keys: &documentKeys},
	{name: "collections", percent: 50, keys: &collectionKeys},
	{name: "expiry", percent: 50, keys: &expiringKeys},
	{name: "field-ttls", percent: 50, keys: &fieldTTLKeys},
	{name: "scripts", percent: 50, keys: &scriptKeys},
	{name: "grace", percent: 50, keys: &graceKeys},
	{name: "locks", percent: 50, keys: &lockKeys},
	{name: "rate-limits", percent: 50, keys: &rateLimitKeys},
	{name: "similar-values", percent: 50, keys: &similarKeys},

	// Copies of the cluster.
	{name: "archive", percent: 55},
	{name: "restore", percent: 65, needs: []string{"archive"}},
	{name: "standby", percent: 45, needs: []string{"archive"}},

	// Operations.
	{name: "db-config", percent: 65, needs: []string{"db-limit"}, weight: 3, impact: history.Harmless, operation: changeSettings},
	{name: "feed-alter", percent: 65, needs: []string{"feeds"}, weight: 2, impact: history.Harmless, operation: alterFeed},
	{name: "purge", percent: 40, weight: 3, impact: history.Harmless, operation: purgePrefix},
	{name: "backup", percent: 50, needs: []string{"archive"}, weight: 2, impact: history.Harmless, operation: onSource(startBackup)},
	{name: "save", percent: 40, weight: 3, impact: history.Harmless, operation: onSomeNodes("BGSAVE")},
	{name: "doctor", percent: 40, weight: 3, impact: history.Harmless, operation: onSomeNodes("LATENCY", "DOCTOR")},
	{name: "compact", percent: 35, weight: 2, impact: history.Harmless, operation: onSomeNodes("COMPACT")},
	{name: "drop-caches", percent: 35, weight: 2, operation: onSomeNodes("DEBUG", "RELOAD", "NOSAVE")},
	{name: "scrub", percent: 35, weight: 2, impact: history.Harmless, operation: onSource(startScrub)},
	{name: "migrate", percent: 80, needs: []string{"shards"}, weight: 6, operation: onSource(migrateSlots)},
	{name: "reshard", percent: 50, needs: []string{"shards"}, weight: 3, operation: reshard},
	{name: "move-database", percent: 90, needs: []string{"databases"}, weight: 4, operation: moveDatabase},
	{name: "spread-database", percent: 70, needs: []string{"databases"}, weight: 2, operation: spreadDatabase},
	{name: "split-transactions", percent: 50, needs: []string{"databases", "spread-database"}, workload: newDivided},
	{name: "move", percent: 55, needs: []string{"shards"}, weight: 3, operation: onSource(moveReplica)},
	{name: "drain", percent: 35, needs: []string{"shards"}, weight: 1, operation: onSource(drain)},
	{name: "hold", percent: 35, needs: []string{"shards"}, weight: 2, operation: onSource(pauseAndResume)},
	{name: "cancel", percent: 35, needs: []string{"shards"}, weight: 2, operation: onSource(cancel)},
	{name: "rebalance", percent: 35, needs: []string{"shards"}, weight: 1, operation: onSource(rebalance)},

	// Faults of processes and machines.
	{name: "kill", percent: 35, weight: 6, targetsLeader: true, impact: history.StopsNodes, inject: inSource(kill)},
	{name: "power", percent: 35, weight: 6, targetsLeader: true, impact: history.StopsNodes, inject: inSource(powerFailure)},
	{name: "outage", percent: 25, weight: 3, impact: history.StopsNodes, inject: inSource(outage)},
	{name: "sync-outage", percent: 20, replicated: true, weight: 3, exclusive: true, impact: history.StopsNodes, inject: inSource(outageDuringSyncs)},
	{name: "restart", percent: 25, weight: 2, impact: history.StopsNodes, inject: inSource(restart)},
	{name: "graceful-stop", percent: 30, weight: 3, targetsLeader: true, impact: history.StopsNodes, inject: inSource(drainAndStop)},
	{name: "save-kill", percent: 25, weight: 2, impact: history.StopsNodes, inject: inSource(saveAndKill)},
	{name: "db-config-outage", percent: 40, needs: []string{"db-limit"}, weight: 1, exclusive: true, inject: changeSettingsBeforeOutage},
	{name: "migrate-near-limit", percent: 30, needs: []string{"shards", "db-limit"}, maskedBy: []string{"feeds", "maxdisk", "no-overflow"},
		exclusive: true, inject: migrateNearLimit}, // it takes too long to be repeated
	{name: "move-near-maxdisk", percent: 50, needs: []string{"shards", "maxdisk"}, maskedBy: otherLimits, exclusive: true, inject: moveNearLimit},
	{name: "move-near-maxmemory", percent: 90, needs: []string{"shards", "no-overflow"}, exclusive: true, inject: moveNearLimit},
	{name: "rolling", percent: 20, weight: 1, exclusive: true, impact: history.StopsNodes, inject: inSource(rollingRestart)},
	{name: "clock", percent: 20, weight: 1, inject: inSource(skewClock)},
	{name: "wrong-start", percent: 20, replicated: true, weight: 1, exclusive: true, inject: inSource(startWithWrongClock)},
	{name: "reset-clock", percent: 30, weight: 1, exclusive: true, inject: inSource(stepAllClocks)},
	{name: "suspend", percent: 60, replicated: true, weight: 3, targetsLeader: true, inject: inSource(suspend)},
	{name: "hand-over", percent: 25, replicated: true, weight: 2, impact: history.StopsNodes, inject: inSource(handOver)},
	{name: "torn", percent: 20, replicated: true, weight: 1, targetsLeader: true, impact: history.DisturbsLinks, inject: inSource(interruptHandOver)},
	{name: "wipe", percent: 20, replicated: true, weight: 1, exclusive: true, inject: inSource(wipe)},
	{name: "upgrade", percent: 15, replicated: true, exclusive: true, inject: inSource(upgradeAndWipe)},
	{name: "copy-files", percent: 20, replicated: true, weight: 1, exclusive: true, damages: true, inject: inSource(disturbFileCopy)},
	{name: "remove", percent: 30, needs: []string{"shards"}, weight: 1, exclusive: true, inject: inSource(remove)},
	{name: "standby-crash", percent: 60, needs: []string{"standby"}, weight: 3, impact: history.Harmless, inject: inStandby(kill, powerFailure, outage, restart)},

	// Faults of the network.
	{name: "isolate", percent: 30, replicated: true, weight: 4, targetsLeader: true, impact: history.DisturbsLinks, inject: inSource(isolate)},
	{name: "one-way", percent: 30, replicated: true, weight: 4, targetsLeader: true, impact: history.DisturbsLinks, inject: inSource(oneWay)},
	{name: "bridge", percent: 25, replicated: true, weight: 2, impact: history.DisturbsLinks, inject: inSource(bridge)},
	{name: "late", percent: 40, replicated: true, weight: 2, targetsLeader: true, impact: history.DisturbsLinks, inject: inSource(delayInbound)},
	{name: "slow", percent: 20, replicated: true, weight: 2, impact: history.DisturbsLinks, inject: inSource(slowLinks)},
	{name: "reset-links", percent: 30, replicated: true, weight: 4, targetsLeader: true, impact: history.DisturbsLinks, inject: inSource(resetLinks)},
	{name: "bad-links", percent: 30, replicated: true, weight: 3, targetsLeader: true, impact: history.DisturbsLinks, inject: inSource(badLinks)},
	{name: "degraded-links", percent: 20, replicated: true, exclusive: true, early: true, targetsLeader: true, inject: inSource(degradeOneNodesLinks)},
	{name: "degraded-network", percent: 12, replicated: true, exclusive: true, inject: inSource(degradeNetwork)},
	{name: "clients", percent: 20, weight: 1, inject: inSource(clientLinks)},

	// Faults of disks.
	{name: "failed-sync", percent: 35, weight: 2, inject: inSource(failedSync)},
	{name: "resize-volume", percent: 20, weight: 2, targetsLeader: true, inject: inSource(resizeVolume)},
	{name: "full-disk", percent: 20, weight: 1, inject: inSource(fullDisk)},
	{name: "stall-disk", percent: 20, weight: 2, targetsLeader: true, inject: inSource(stallDisk)},
	{name: "slow-disks", percent: 30, weight: 3, targetsLeader: true, inject: inSource(slowDisks)},
	{name: "degraded-disk", percent: 20, replicated: true, exclusive: true, early: true, targetsLeader: true, inject: inSource(degradeOneDisk)},
	{name: "degraded-disks", percent: 12, exclusive: true, inject: inSource(degradeAllDisks)},
	{name: "damage-store", percent: 20, replicated: true, weight: 3, targetsLeader: true, damages: true, inject: inSource(damageOneNode("damage-store"))},
	{name: "damage-index", percent: 30, needs: []string{"search"}, replicated: true, weight: 2, targetsLeader: true, damages: true, inject: inSource(damageOneNode("damage-index"))},
	{name: "damage-log", percent: 20, replicated: true, weight: 2, targetsLeader: true, damages: true, inject: inSource(damageOneNode("damage-log"))},
	{name: "read-errors", percent: 20, replicated: true, weight: 2, targetsLeader: true, damages: true, inject: inSource(damageOneNode("read-errors"))},
	{name: "damage-two-stores", percent: 20, replicated: true, weight: 1, exclusive: true, damages: true, inject: inSource(damageTwoStores)},
	{name: "damage-values", percent: 25, replicated: true, weight: 2, damages: true, inject: storedValues.inSource},
	{name: "damage-old-entries", percent: 25, replicated: true, weight: 2, damages: true, inject: checkpointedEntries.inSource},
	{name: "damage-new-entries", percent: 25, replicated: true, weight: 2, damages: true, inject: recentEntries.inSource},
	{name: "standby-damage", percent: 60, needs: []string{"standby"}, weight: 3, damages: true, impact: history.Harmless, inject: damageStandby},

	// Faults of votes, identities and the backup location.
	{name: "election-power", percent: 30, replicated: true, weight: 4, inject: inSource(crashDuringElection)},
	{name: "failed-vote", percent: 15, replicated: true, weight: 2, inject: inSource(failedVote)},
	{name: "join-power", percent: 15, replicated: true, weight: 1, exclusive: true, inject: inSource(crashDuringJoin)},
	{name: "damage-vital-file", percent: 15, weight: 1, exclusive: true, damages: true, inject: inSource(damageVitalFile)},
	{name: "location-faults", percent: 50, needs: []string{"archive"}, weight: 3, impact: history.Harmless, inject: disturbLocation},
	{name: "location-power", percent: 50, needs: []string{"archive"}, weight: 2, impact: history.Harmless, inject: crashLocation},

	// Scans and restores to any time, across changes of topology. It comes last, so that it excludes no limit from a seed.
	{name: "ledger", percent: 95, needs: []string{"shards"}, workload: newLedger, exclusive: true, inject: borrowShard},

	{name: "clock-offset", percent: 35},
	{name: "blackout", percent: 50},
	{name: "lone-failover", percent: 70, needs: []string{"forwarding"}, weight: 2, exclusive: true, impact: history.DisturbsLinks, inject: failLeaderAlone},
	{name: "cut-link", percent: 50, needs: []string{"forwarding"}, exclusive: true, early: true, impact: history.DisturbsLinks, inject: cutOneLink},
	{name: "host-names", percent: 50, replicated: true},
	{name: "name-server", percent: 60, needs: []string{"host-names"}, weight: 2, inject: inSource(failNameServer)},
	{name: "nameless-failover", percent: 70, needs: []string{"forwarding", "host-names"}, exclusive: true, inject: failLeaderWithoutNames},
	{name: "link-compression", percent: 40, replicated: true},
	{name: "redelivery", percent: 60, workload: newRedelivery},
	{name: "remount", percent: 50, replicated: true, exclusive: true, targetsLeader: true, inject: inSource(remountVolume)},
	{name: "shared-settings", percent: 30, workload: newSharedSettings},
	{name: "heavy-clients", percent: 50, workload: newHeavyClients},
	{name: "planned-hand-over", percent: 40, replicated: true, weight: 4, impact: history.HandsOver, inject: inSource(plannedHandOver)},
	{name: "comeback", percent: 30, replicated: true, weight: 3, targetsLeader: true, impact: history.StopsNodes, inject: inSource(comeback)},
	{name: "recover-shard", percent: 40, needs: []string{"shards"}, exclusive: true, inject: inSource(recoverShards)},
	{name: "recover-database", percent: 40, needs: []string{"databases"}, exclusive: true, inject: inSource(recoverShards)},
	{name: "branches", percent: 25}, // recoveries that lose writes, with restores, standbys and pruning, in a further cluster
	{name: "long-commands", percent: 40, weight: 6, inject: inSource(longCommands)},
	{name: "new-addresses", percent: 40, replicated: true, weight: 1, exclusive: true, impact: history.DisturbsLinks, inject: inSource(changeAddresses)},
	{name: "auto-balance", percent: 50, needs: []string{"shards"}, weight: 3, operation: onSource(switchAutoBalance)},
	{name: "auto-balance-databases", percent: 50, needs: []string{"databases", "spread-database"}, weight: 3, operation: onSource(switchAutoBalance)},
	{name: "stop-script", percent: 70, needs: []string{"cold-scripts"}, weight: 3, impact: history.Harmless, operation: stopScript},
	{name: "emptied-volume", percent: 25, replicated: true, exclusive: true, targetsLeader: true, inject: inSource(emptyVolume)},
	{name: "rolled-back-volume", percent: 60, replicated: true, exclusive: true, targetsLeader: true, inject: inSource(rollBackVolume)},
	{name: "deferred-lookups", percent: 50, workload: newOverwrites},
	{name: "no-backup", percent: 70, needs: []string{"databases", "archive"}, workload: newOmitted},
	{name: "unmounted-volume", percent: 80, needs: []string{"single-node", "archive"}, exclusive: true, inject: inSource(unmountVolume)},
	{name: "slow-follower", percent: 40, replicated: true, exclusive: true, inject: inSource(slowFollower)},
	{name: "short-lived", percent: 60, needs: []string{"shards", "migrate"}, workload: newShortLived},
	{name: "database-short-lived", percent: 50, needs: []string{"databases", "move-database"}, workload: newShortLived},
	{name: "redis-dump", percent: 25, exclusive: true, targetsLeader: true, impact: history.StopsNodes, inject: inSource(addRedisDump)},
	{name: "redis-cluster-volume", percent: 50, needs: []string{"single-node"}, exclusive: true, inject: inSource(swapRedisCluster)},
	{name: "eviction-order", percent: 100, replicated: true, exclusive: true, inject: changeLeaderOfCache},
	{name: "prefixes", percent: 40, weight: 3, impact: history.Harmless, operation: measurePrefixes},
}

// otherLimits lists the features that explain evictions and refused writes in a cache that is below the limit of its nodes.
var otherLimits = []string{"db-limit", "feeds"}

// conflicts lists the sets of features that no seed has together.
var conflicts = func() [][]string {
	// The server rules these out. In cluster mode it has one database and redirects; without overflow, all keys are in memory.
	sets := [][]string{{"shards", "databases"}, {"shards", "forwarding"}, {"no-overflow", "huge-collection"}, {"no-overflow", "cold-scripts"}}
	sets = append(sets, []string{"no-overflow", "shared-connections"}, []string{"no-overflow", "deferred-lookups"})
	// An outcome may be unknown before the finalization, and in a new shard without followers.
	for _, name := range []string{"lone-failover", "cut-link", "nameless-failover"} {
		sets = append(sets, []string{name, "upgrade"}, []string{name, "databases"})
	}
	// The check of a slow follower compares the logs of the only shard's three voters.
	for _, name := range []string{"shards", "databases", "five-voters", "read-replica", "no-replica"} {
		sets = append(sets, []string{"slow-follower", name})
	}
	// Redelivery needs a database of its own.
	sets = append(sets, []string{"redelivery", "shards"})
	// So does BACKUP no, whose moves also need room.
	for _, name := range []string{"upgrade", "maxdisk", "no-overflow"} {
		sets = append(sets, []string{"no-backup", name})
	}
	// A new shard has a single voter, which a remount would cost acknowledged writes.
	sets = append(sets, []string{"remount", "shards"}, []string{"remount", "databases"})
	// So would a rollback, after which a node also lacks its claim to the backup location.
	for _, name := range []string{"shards", "databases", "archive"} {
		sets = append(sets, []string{"rolled-back-volume", name})
	}
	// A recovery needs a finalized cluster, and the loss of two nodes must stop a shard.
	for _, name := range recoveryFeatures {
		sets = append(sets, []string{name, "upgrade"}, []string{name, "five-voters"}, []string{name, "read-replica"})
	}
	// Full nodes must evict keys for the replicas of a recovered shard. Feeds and durable databases allow that only in part, and
	// the other features check that nothing is evicted.
	for _, limit := range []string{"maxdisk", "no-overflow"} {
		sets = append(sets, []string{"recover-database", limit})
		for _, name := range []string{"feeds", "ordinary-day", "move-near-maxdisk", "move-near-maxmemory"} {
			sets = append(sets, []string{"recover-shard", limit, name})
		}
	}
	// The lasting keys of these workloads would fill the nodes, or the cache's limit in cluster mode.
	for _, name := range shortLivedFeatures {
		sets = append(sets, []string{name, "maxdisk"}, []string{name, "no-overflow"}, []string{name, "shards", "db-limit"})
	}
	// The order of eviction needs a database that only its own limit affects. A reload forgets it, and so does an earlier release.
	for _, name := range []string{"shards", "databases", "maxdisk", "no-overflow", "drop-caches", "deferred-lookups", "cold-scripts", "shared-connections", "upgrade"} {
		sets = append(sets, []string{"eviction-order", name})
	}
	// Only one fault can be early; slow-disks, bad-links and bridge combine freely.
	sets = append(sets, []string{"degraded-disk", "degraded-links"}, []string{"degraded-disk", "cut-link"}, []string{"degraded-links", "cut-link"})
	// In cluster mode there is only one database, so these workloads would lose keys to the cache's limit. The cache's own
	// checks cover limits in cluster mode, and the feature databases has these workloads with limits and several shards.
	for _, durable := range []string{"histories", "replica-reads", "queues", "huge-collection", "ledger", "cold-scripts", "tracking", "shared-connections", "heavy-clients", "deferred-lookups"} {
		for _, limit := range []string{"db-limit", "maxdisk", "no-overflow"} {
			sets = append(sets, []string{"shards", durable, limit})
		}
	}
	sets = append(sets, []string{"stale-map", "db-limit"}, []string{"stale-map", "maxdisk"}, []string{"stale-map", "no-overflow"})
	sets = append(sets, []string{"no-replica", "databases"}, []string{"no-replica", "read-replica"}) // these use the further node
	for _, name := range growingData {
		sets = append(sets, []string{"ordinary-day", name})
	}
	for _, name := range otherLimits {
		sets = append(sets, []string{"move-near-maxdisk", name}, []string{"move-near-maxmemory", name})
	}
	for _, f := range features {
		if f.replicated {
			sets = append(sets, []string{"single-node", f.name})
		}
	}
	return sets
}()
