package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// The names of the commands that change the feeds of one shard. The server sends the first two to every shard, and a
// shard's leader proposes the third when records have outlived RETAIN.
//
//	LARDER.CREATEFEED definition
//	LARDER.DROPFEED database name
//	LARDER.TRIMFEEDS
//
// The first two reply 1, or 0 if there was nothing to change. The third replies with the number of trimmed records.
const (
	CreateFeed = internalPrefix + "CREATEFEED"
	DropFeed   = internalPrefix + "DROPFEED"
	TrimFeeds  = internalPrefix + "TRIMFEEDS"
)

var feedCommands = []Command{
	{
		Name: CreateFeed, Arity: 2, Flags: Write | DenyOOM | TouchesAll, Do: createFeed,
		Group: "stream", Since: "8.0.0", Summary: "Stores the definition of a change feed, and creates its stream.",
	},
	{
		Name: DropFeed, Arity: 3, Flags: Write | TouchesAll, Do: dropFeed, Traits: FreesSpace,
		Group: "stream", Since: "8.0.0", Summary: "Removes a change feed and its streams.",
	},
	{
		Name: TrimFeeds, Arity: 1, Flags: Write, Do: trimFeeds,
		Group: "stream", Since: "8.0.0", Summary: "Removes the records that change feeds no longer retain.",
	},
}

func createFeed(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	d, err := keyspace.DecodeFeedDefinition(args[1])
	created := false
	if err == nil {
		created, err = tx.CreateFeed(d)
	}
	switch {
	case err != nil:
		w.Error("ERR " + err.Error())
	case created:
		w.Int(1)
	default:
		w.Int(0)
	}
}

func dropFeed(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	switch db, ok := dbArg(args, 1, w); {
	case !ok:
	case tx.DropFeed(db, string(args[2])):
		w.Int(1)
	default:
		w.Int(0)
	}
}

func trimFeeds(tx *keyspace.Tx, _ [][]byte, w reply.Writer) { w.Int(int64(tx.TrimFeeds())) }
