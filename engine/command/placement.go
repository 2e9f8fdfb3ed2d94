package command

import (
	"fmt"
	"strings"
)

// Without cluster mode, a database is either whole, on one shard, or spread over several by slots. This file has the errors of
// the commands that this rules out.

// StaysInDatabase reports whether the command reads or deletes all keys of the selected database, and no others.
func (c *Command) StaysInDatabase() bool { return c.Has(coversKeyspace) && !c.Has(usesAllDatabases) }

// CrossShard returns the error text for a command that needs two databases on one shard.
func CrossShard(a, b int) string {
	return fmt.Sprintf("CROSSSLOT Databases %d and %d are not whole on the same shard. "+
		"Use one database at a time, or put both on one shard with larder cluster move-database", a, b)
}

// SpreadError returns the error text for a command that breaks a rule of spread databases.
func SpreadError(rule string, db int) string {
	return fmt.Sprintf("CROSSSLOT Database %d is spread over shards, so %s. "+
		"Give the keys a common {hash tag}, or run larder cluster move-database %d", db, rule, db)
}

// IsPlacementError reports whether a script has got an error because its node or its cluster has several shards.
func IsPlacementError(text string) bool {
	return strings.HasPrefix(text, "CROSSSLOT ") || strings.HasPrefix(text, errSeveralShards)
}
