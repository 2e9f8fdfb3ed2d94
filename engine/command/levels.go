package command

// The feature levels since which commands behave as in current versions of Redis (keyspace.Tx.Level).
const (
	// strictArguments: BITCOUNT, BITPOS, LPOS, XADD and XSETID check their arguments as Redis 7.2 does.
	strictArguments = 2
	// idleConsumers: XREADGROUP, XCLAIM and XAUTOCLAIM create a consumer even if there is nothing for it.
	idleConsumers = 2
	// withoutScores: ZSCAN knows NOSCORES.
	withoutScores = 2
	// recountedStreams: RESTORE takes a stream whose payload has another number of entries than it says.
	recountedStreams = 2
	// repeatsAreFree: a key that a command names again is not looked at again, where that changes nothing.
	repeatsAreFree = 2
	// unifiedDenials: scripts get the sentences of Redis 7.2 on what their user may not do.
	unifiedDenials = 2
	// shortScores: ZSCAN writes the scores of small sorted sets with the fewest digits, as other commands do; scripts get all scores so.
	shortScores = 2
	// packedKinds: OBJECT ENCODING calls small lists and small sets listpacks.
	packedKinds = 2
	// restoredDocuments: RESTORE takes JSON documents, filters, sketches, and sets whose members have deadlines.
	restoredDocuments = 3
	// countedSets: ZUNION, ZINTER and their kin know AGGREGATE COUNT.
	countedSets = 3
	// boundedReads: XREAD and XREADGROUP know MAXCOUNT, MAXSIZE and CLAIM.
	boundedReads = 3
	// knownMessages: XADD knows IDMP and IDMPAUTO.
	knownMessages = 3
	// releasedEntries: RESTORE knows which entries of a stream were released by XNACK.
	releasedEntries = 3
	// laterPayloads: RESTORE takes payloads of Redis 8 and Valkey 9.
	laterPayloads = 3
	// longLives: RESTORE refuses a time to live that ends beyond the numbers.
	longLives = 3
	// skippedEntries: a group that reads beyond deleted entries has read those, too, and none has read more than there were, as since Redis 8.0.
	skippedEntries = 3
	// boundedPops: SPOP copies the members that remain only if they are few.
	boundedPops = 4
	// namedDiskLimit: the error that a script gets for a write beyond maxdisk names maxdisk.
	namedDiskLimit = 4
	// moreBitOps: BITOP knows DIFF, DIFF1, ANDOR and ONE.
	moreBitOps = 3
	// laterCommands: the log may have commands of the generation firstLater, and scripts see them.
	laterCommands = 3
	// boundedValues: JSON commands, filters, sketches, BITOP and LCS limit their CPU time and memory, and long values are read and changed piece by piece.
	boundedValues = 4
	// exactModules: commands on JSON documents, filters and sketches accept the arguments that Redis 8.8 accepts, and reply as it does.
	exactModules = 4
	// loggedBudgets: a script runs under the budget in its options, and its memory limit counts only the memory that it still holds.
	loggedBudgets = 4
	// scriptsMayWait: scripts may call WAIT and WAITAOF.
	scriptsMayWait = 4
	// unbalancedStreams: XREAD and XREADGROUP have the errors of Redis 8 for a missing ID. Scripts can read error texts.
	unbalancedStreams = 4
	// redis8Checks: XDELEX, XACKDEL, XCFGSET, XNACK and INCREX make the checks of Redis 8.8, in its order.
	redis8Checks = 4
	// hashOrderProbes: in scripts too, ZINTER, ZDIFF and their kin read their first source in the order of its hashes, which changes the effort.
	hashOrderProbes = 4
)
