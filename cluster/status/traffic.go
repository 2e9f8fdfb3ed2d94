package status

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/command"
)

// While a watch lasts, each node counts the requests that depend on the placement of databases. It does not know the planned
// change: the node that has received the admin request decides which counts matter. The counts stay in memory until a check
// of their database resets them, so a change also considers what earlier watches have seen.

// TrafficClass identifies the requests that share a counter.
type TrafficClass struct {
	Dependency command.Dependency `json:"dependency"`
	DB         int                `json:"database"`
	OtherDB    int                `json:"other_database,omitempty" doc:"For cross-database"`
	Command    string             `json:"command,omitempty" doc:"For a feed, its name; absent if there were too many different ones"`
	User       string             `json:"user,omitempty"`
}

// Concerns reports whether a change of some databases can affect the class.
func (c TrafficClass) Concerns(databases metadata.DatabaseSet) bool {
	return c.Dependency.NeedsOneShard() || databases.Has(c.DB) || c.Dependency == command.CrossDatabase && databases.Has(c.OtherDB)
}

// TrafficCount is the number of requests of a class.
type TrafficCount struct {
	TrafficClass
	Count int64 `json:"count"`
}

// RefusedRequests counts the requests of a class that have failed because of the current placement.
type RefusedRequests struct {
	TrafficCount
	AgeSeconds int64  `json:"age_seconds" doc:"Time since the latest one"`
	Reason     string `json:"reason,omitempty" doc:"For operators"`
}

// Splits reports whether a database runs a class of requests in parts while it is spread. Otherwise it refuses them.
func Splits(d *metadata.Cluster, db int, class command.Dependency) bool {
	return class == command.SplitCommand || d.SplitTransactions.Has(db) && (class == command.SimpleTransaction || class == command.DivisibleTransaction && d.SplitAllTransactions.Has(db))
}

// Finding describes requests that a change would affect.
type Finding struct {
	TrafficCount
	Fails  bool   `json:"fails" doc:"If false, the requests keep working, but are atomic only within each shard, or catch the error"`
	Reason string `json:"reason" doc:"For operators"`
}

// Findings returns the counts that a reshard of some databases would affect, with the failures first. before and after are the
// metadata around the Op that starts it. Requests that fail already are omitted.
func Findings(before, after *metadata.Cluster, databases metadata.DatabaseSet, counts map[TrafficClass]int64) []Finding {
	list := []Finding{}
	for c := range maps.Keys(counts) {
		if c.Concerns(databases) && isAffected(before, after, databases, c) {
			f := Finding{TrafficCount: TrafficCount{c, counts[c]}}
			f.Fails, f.Reason = Consequence(c, after)
			list = append(list, f)
		}
	}
	rank := map[bool]int{false: 1}
	slices.SortFunc(list, func(a, b Finding) int {
		return cmp.Or(cmp.Compare(rank[a.Fails], rank[b.Fails]), cmp.Compare(a.DB, b.DB), cmp.Compare(b.Count, a.Count), cmp.Compare(a.Command, b.Command),
			cmp.Compare(a.User, b.User), cmp.Compare(a.Dependency, b.Dependency), cmp.Compare(a.OtherDB, b.OtherDB))
	})
	return list
}

// isAffected reports whether a dependency is met before a reshard, and no longer after it.
func isAffected(before, after *metadata.Cluster, databases metadata.DatabaseSet, c TrafficClass) bool {
	r := after.Reshard
	if r == nil {
		return false
	}
	target := func(db int) (shard uint32, whole bool) {
		switch {
		case !databases.Has(db):
			return before.WholeShard(db)
		case r.Shards > 1:
			return 0, false
		}
		return r.Transfers[0].To, true
	}
	from, wasWhole := before.WholeShard(c.DB)
	to, isWhole := target(c.DB)
	switch {
	case c.Dependency.NeedsOneShard():
		return len(before.Shards) == 1
	case c.Dependency == command.DatabaseImport:
		return databases.Has(c.DB)
	case c.Dependency == command.CrossDatabase:
		otherFrom, _ := before.WholeShard(c.OtherDB)
		otherTo, _ := target(c.OtherDB)
		return wasWhole && from == otherFrom && (!isWhole || to != otherTo)
	case c.Dependency == command.UndeclaredKeys: // in a spread database, such a key may be on the script's shard by chance
		return !isWhole
	}
	return wasWhole && !isWhole
}

// Consequence describes what happens to a class of requests whose dependency is no longer met.
func Consequence(c TrafficClass, d *metadata.Cluster) (fails bool, reason string) {
	switch c.Dependency {
	case command.SplitCommand:
		return false, "is split by shard"
	case command.CaughtScriptCall:
		return false, "the call will fail, but the script catches its errors"
	case command.RDBBackup:
		return len(d.UpNodes()) > d.TotalReplicas(), "an RDB file needs a node with all shards, and no migration: use larder export"
	case command.SimpleTransaction, command.DivisibleTransaction:
		if Splits(d, c.DB, c.Dependency) {
			return false, "the transaction is split by shard"
		}
		return true, "a transaction across slots, which --split-transactions would split"
	case command.CrossSlotCommand:
		return true, "its keys are in several slots"
	case command.CrossSlotExec:
		return true, "the keys of the transaction, with the watched ones, are in several slots"
	case command.UndeclaredKeys:
		return true, "the script uses a key outside the slot of its declared keys"
	case command.KeyPatterns:
		return true, "BY and GET patterns read keys of other slots"
	case command.NestedWholeCommand:
		return true, "covers the whole database, inside a transaction or script"
	case command.ChangeFeed:
		return true, "the feed gets one stream per shard, and its consumers must read all"
	case command.CrossDatabase:
		return true, fmt.Sprintf("uses databases %d and %d together", c.DB, c.OtherDB)
	case command.NestedGlobalCommand:
		return true, "covers all shards, inside a transaction or script"
	case command.RedisReplica:
		return true, "a Redis replica needs a cluster with one shard"
	case command.DatabaseImport:
		return true, "the database is being imported: finish that first"
	case command.RunningImport:
		return true, "an import into the whole server needs a cluster with one shard"
	}
	return true, string(c.Dependency) // from a node of a later release
}

// NameFailures describes the first few findings that fail, or returns "".
func NameFailures(list []Finding) string {
	const maxNamed = 3
	var named []string
	for i, f := range list {
		if !f.Fails {
			break
		}
		if i == maxNamed {
			named = append(named, "and more")
			break
		}
		who := cmp.Or(f.Command, string(f.Dependency))
		if f.User != "" {
			who += " of user " + f.User
		}
		if !f.Dependency.NeedsOneShard() {
			who += fmt.Sprint(" in database ", f.DB)
		}
		named = append(named, fmt.Sprintf("%s (%s)", who, f.Reason))
	}
	return strings.Join(named, "; ")
}
