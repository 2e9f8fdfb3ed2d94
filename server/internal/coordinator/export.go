package coordinator

import (
	"log/slog"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/server/node"
)

// Definitions returns the index definitions of some shards, each name once.
func Definitions(shards ...*node.Shard) (all []keyspace.IndexDefinition) {
	for _, sh := range shards {
		for _, d := range sh.Engine.Keys().Indexes() {
			if !slices.ContainsFunc(all, func(other keyspace.IndexDefinition) bool { return other.Name == d.Name }) {
				all = append(all, d)
			}
		}
	}
	return all
}

// WarnNotReplicated logs the commands that create the given indexes on a Redis replica, which does not receive them.
func WarnNotReplicated(log *slog.Logger, all []keyspace.IndexDefinition) {
	for _, d := range all {
		log.Warn("a Redis replica does not receive search indexes: create this one there after promoting it", "arguments", schema.CreateCommand([]byte(d.Spec)))
	}
}
