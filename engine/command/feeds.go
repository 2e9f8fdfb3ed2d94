package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// The names of the commands that change the feeds of one shard. The server sends these to every shard. They reply 1, or
// 0 if there was nothing to change.
//
//	LARDER.CREATEFEED definition
//	LARDER.ADOPTFEED definition position...
//	LARDER.ALTERFEED definition
//	LARDER.DROPFEED database name
//
// A shard's leader proposes the others. The first replies with the number of trimmed records, the second with the
// bytes that it has freed, and the others with 1.
//
//	LARDER.TRIMFEEDS
//	LARDER.SHRINKFEED database name bytes
//	LARDER.LIMITFEEDS database quota share
//	LARDER.RESETFEEDS cause
const (
	CreateFeed = internalPrefix + "CREATEFEED"
	DropFeed   = internalPrefix + "DROPFEED"
	TrimFeeds  = internalPrefix + "TRIMFEEDS"
	AdoptFeed  = internalPrefix + "ADOPTFEED"
	AlterFeed  = internalPrefix + "ALTERFEED"
	LimitFeeds = internalPrefix + "LIMITFEEDS"
	ResetFeeds = internalPrefix + "RESETFEEDS"
	ShrinkFeed = internalPrefix + "SHRINKFEED"
)

var feedCommands = []Command{
	{
		Name: CreateFeed, Arity: 2, Flags: Write | DenyOOM | TouchesAll, Do: createFeed, Traits: Drains | ignoresSelection, // consumers run it at each start
		Group: "stream", Since: "8.0.0", Summary: "Stores the definition of a change feed, and creates its stream.",
	},
	{
		Name: DropFeed, Arity: 3, Flags: Write | TouchesAll, Do: dropFeed, Traits: FreesSpace | ignoresSelection,
		Group: "stream", Since: "8.0.0", Summary: "Removes a change feed and its streams.",
	},
	{
		Name: TrimFeeds, Arity: 1, Flags: Write, Do: trimFeeds, Traits: ignoresSelection,
		Group: "stream", Since: "8.0.0", Summary: "Removes the records that change feeds no longer retain.",
	},
	{
		Name: AdoptFeed, Arity: -3, Flags: Write | DenyOOM | TouchesAll, Do: createFeed, Traits: ignoresSelection,
		Group: "stream", Since: "8.0.0", Summary: "Stores the definition of a change feed that continues existing streams.",
	},
	{
		Name: AlterFeed, Arity: 2, Flags: Write, Do: alterFeed, Traits: FreesSpace | ignoresSelection,
		Group: "stream", Since: "8.0.0", Summary: "Changes the limits of a change feed.",
	},
	{
		Name: ShrinkFeed, Arity: 4, Flags: Write, Do: shrinkFeed, Traits: ignoresSelection,
		Group: "stream", Since: "8.0.0", Summary: "Removes the oldest records of a change feed that exceeds its quota.",
	},
	{
		Name: LimitFeeds, Arity: 4, Flags: Write, Do: limitFeeds, Traits: ignoresSelection,
		Group: "stream", Since: "8.0.0", Summary: "Sets the share of the node's limit that each change feed of a database may take.",
	},
	{
		Name: ResetFeeds, Arity: 2, Flags: Write, Do: resetFeeds, Traits: ignoresSelection,
		Group: "stream", Since: "8.0.0", Summary: "Appends a reset record to all change feeds.",
	},
}

// createFeed implements LARDER.CREATEFEED and LARDER.ADOPTFEED.
func createFeed(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	d, err := keyspace.DecodeFeedDefinition(args[1])
	created := false
	if err == nil && len(args) > 2 {
		created, err = tx.AdoptFeed(d, args[2:])
	} else if err == nil {
		created, err = tx.CreateFeed(d)
	}
	if err != nil {
		w.Error("ERR " + err.Error())
		return
	}
	replyOneOrZero(created, w)
}

func alterFeed(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	d, err := keyspace.DecodeFeedDefinition(args[1])
	if err != nil {
		w.Error("ERR " + err.Error())
		return
	}
	replyOneOrZero(tx.AlterFeed(d), w)
}

func limitFeeds(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	db, ok := dbArg(args, 1, w)
	if !ok {
		return
	}
	whole, ok := atLeastArg(w, args[2], 0, reply.NotInteger)
	if !ok {
		return
	}
	if share, ok := atLeastArg(w, args[3], 0, reply.NotInteger); ok {
		tx.SetFeedQuotas(db, keyspace.FeedQuota{Whole: whole, Share: min(share, whole)})
		w.Int(1)
	}
}

func shrinkFeed(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	db, ok := dbArg(args, 1, w)
	if !ok {
		return
	}
	if bytes, ok := atLeastArg(w, args[3], 0, reply.NotInteger); ok {
		w.Int(tx.ShrinkFeed(db, string(args[2]), bytes))
	}
}

func resetFeeds(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	tx.ResetFeeds(string(args[1]))
	w.Int(1)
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
