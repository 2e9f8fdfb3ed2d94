package command

// Each constant is the feature level at which a change in behavior took effect (see keyspace.Tx.Level). Log entries
// with a lower level replay with the old behavior.
const (
	// levelStrictArguments: BITCOUNT, BITPOS, LPOS, XADD and XSETID validate their arguments as Redis 7.2 does.
	levelStrictArguments = 2
	// levelIdleConsumers: XREADGROUP, XCLAIM and XAUTOCLAIM create the consumer even if it receives no entries.
	levelIdleConsumers = 2
	// levelNoScores: ZSCAN accepts NOSCORES.
	levelNoScores = 2
	// levelRecountedStreams: RESTORE accepts a stream payload whose declared entry count is wrong.
	levelRecountedStreams = 2
	// levelSkipRepeatedKeys: a key that a command names repeatedly is read again only if that affects the result.
	levelSkipRepeatedKeys = 2
	// levelUnifiedDenials: scripts get the ACL error texts of Redis 7.2.
	levelUnifiedDenials = 2
	// levelShortScores: ZSCAN formats the scores of small sorted sets with the fewest digits, like other commands.
	// Scripts get all scores in that format.
	levelShortScores = 2
	// levelListpackEncodings: OBJECT ENCODING reports small lists and small sets as listpack.
	levelListpackEncodings = 2
	// levelRestoreModules: RESTORE accepts JSON documents, filters, sketches, and sets with member TTLs.
	levelRestoreModules = 3
	// levelAggregateCount: ZUNION, ZINTER and their STORE variants accept AGGREGATE COUNT.
	levelAggregateCount = 3
	// levelStreamReadLimits: XREAD and XREADGROUP accept MAXCOUNT, MAXSIZE and CLAIM.
	levelStreamReadLimits = 3
	// levelIdempotentXAdd: XADD accepts IDMP and IDMPAUTO.
	levelIdempotentXAdd = 3
	// levelReleasedEntries: RESTORE preserves the stream entries that XNACK released.
	levelReleasedEntries = 3
	// levelRedis8Payloads: RESTORE accepts payloads of Redis 8 and Valkey 9.
	levelRedis8Payloads = 3
	// levelTTLOverflow: RESTORE rejects a TTL whose expiry time overflows.
	levelTTLOverflow = 3
	// levelSkippedEntries: as in Redis 8.0, deleted entries that a consumer group has passed count as read, and its
	// entries-read never exceeds the stream's entries-added.
	levelSkippedEntries = 3
	// levelBoundedPops: SPOP rebuilds a set from the remaining members only if they are few.
	levelBoundedPops = 4
	// levelDiskLimitError: a script's write beyond maxdisk gets an error that names maxdisk.
	levelDiskLimitError = 4
	// levelMoreBitOps: BITOP accepts DIFF, DIFF1, ANDOR and ONE.
	levelMoreBitOps = 3
	// levelGatedCommands: commands of generation 4 may be logged, and scripts can call them.
	levelGatedCommands = 3
	// levelBoundedValues: JSON commands, filters, sketches, BITOP and LCS limit their CPU time and memory, and long
	// values are read and modified piece by piece.
	levelBoundedValues = 4
	// levelExactModules: commands on JSON documents, filters and sketches accept the same arguments as Redis 8.8, and
	// give the same replies.
	levelExactModules = 4
	// levelLoggedBudgets: a script runs under the budget in its options, and its memory limit counts only live memory.
	levelLoggedBudgets = 4
	// levelScriptsMayWait: scripts may call WAIT and WAITAOF.
	levelScriptsMayWait = 4
	// levelUnbalancedStreams: XREAD and XREADGROUP use the errors of Redis 8 for a missing ID. This needs a level
	// because scripts can read error texts.
	levelUnbalancedStreams = 4
	// levelRedis8Checks: XDELEX, XACKDEL, XCFGSET, XNACK and INCREX make the same checks as Redis 8.8, in the same
	// order.
	levelRedis8Checks = 4
	// levelPackedTopK: Top-K commands read the top items only if needed, which changes the script cost.
	levelPackedTopK = 5
	// levelYieldingScripts: a script that has not written within its allowance ends without effect.
	levelYieldingScripts = 5
	// levelHashOrderProbes: ZINTER, ZDIFF and their variants read their first source in hash order in scripts too,
	// which changes the script cost.
	levelHashOrderProbes = 4
	// levelProtectedLocks: LARDER.EVICT skips locks.
	levelProtectedLocks = 6
	// levelAtomicRefusals: a full feed refuses all writes of a transaction or script, or none.
	levelAtomicRefusals = 6
	// levelTaggedScans: SCAN visits only one slot if its pattern determines that, which changes its cursors and the script cost.
	levelTaggedScans = 14
	// levelRefusesEqualCalls: after a script was undone, its entry refuses only the calls with the same database, keys and arguments.
	levelRefusesEqualCalls = 15
	// levelTokenLead: LARDER.SLOTS has the step TOKENS.
	levelTokenLead = 13
	// levelGeneration6: commands of generation 6 may be logged, and scripts can call them.
	levelGeneration6 = 5
	// levelGeneration7: commands of generation 7 may be logged, and scripts can call them.
	levelGeneration7 = 6
	// levelGeneration8: commands of generation 8 may be logged, and scripts can call them.
	levelGeneration8 = 8
	// levelFreeDocumentPieces: the pieces of a split JSON document count as no work, which changes the script cost.
	levelFreeDocumentPieces = 11
	// levelPendingRuns: trimming with ACKED and ~ skips runs of pending entries by their counts. It may keep more entries, and
	// changes the script cost.
	levelPendingRuns = 11
	// levelHeldCounts: XPENDING and XINFO CONSUMERS count the entries of all consumers in one pass, which changes the script cost.
	levelHeldCounts = 12
	// levelPlainDifferences: SDIFFSTORE adds no subtracted members to a result that is large anyway.
	levelPlainDifferences = 12
	// levelMergedSets: SUNION, SDIFF and their variants merge large sets instead of searching them, which changes the script cost.
	levelMergedSets = 12
	// ConfirmedPopsLevel: a blocking pop with keyspace.Ticket.AtMostOnce confirms its client's previous one, and marks a queue. A
	// forwarded write confirms its client's pops.
	ConfirmedPopsLevel = 15
	// CertainPopsLevel: the tag of a blocking pop that cannot find nothing has a form, but does not mark its client as blocked.
	CertainPopsLevel = 15
	// levelGeoPolygons: GEOSEARCH and GEOSEARCHSTORE accept BYPOLYGON.
	levelGeoPolygons = 15
)
