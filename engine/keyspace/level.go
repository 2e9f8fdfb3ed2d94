package keyspace

// Every entry of the log has a feature level. The level fixes the meaning of the entry's commands, so that a log replays with exactly the
// result that it had when it was written, whatever release replays it. A change of what a logged command does to the state holds from a new
// level on: the handler asks Tx.Level. All replicas of a cluster know a level before its leaders write it.
//
//	1   the first releases
//	2   scripts: random numbers are seeded, library functions and commands are charged what they cost, names of commands are those of
//	    rename-command, SORT … BY nosort sorts sets, commands that block may be called, and acl_check_cmd looks at channels;
//	    commands: the behaviour of Redis 7.2
//	3   the log may have the commands and options of Redis 8 (command/levels.go), and RESTORE takes what Redis 8 has dumped;
//	    the meta group's log may have edits of the document in the place of whole ones
//	4   commands have limits on their memory and CPU time (docs/limits.md); see command/levels.go
const NewestLevel = 4

// SetLevel notes the feature level of the entry that is applied, until the next Begin.
func (tx *Tx) SetLevel(level uint8) { tx.level = level }

// Level is the feature level of the entry that is applied. Outside of Apply it is NewestLevel.
func (tx *Tx) Level() uint8 { return tx.level }
