package commands

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/internal/search"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

var errNoFeed = errors.New("no such feed")

// feedRows describes the FEED.* commands. Any node of a cluster runs them for all shards. A feed's name counts as a key
// for permissions.
func (p *Process) feedRows() []session.Row {
	name := func(use command.KeyUse) []command.KeySpec {
		return []command.KeySpec{{First: 1, Last: 1, Step: 1, Use: use}}
	}
	return []session.Row{
		p.feedRow(feedCreate, command.Command{
			Name: "FEED.CREATE", Arity: -2, Flags: command.Write | command.DenyOOM, Keys: name(command.RW | command.Access | command.Insert), Extra: "dangerous",
			Summary: "Creates a change feed, which records the changes of keys in streams.", Complexity: "O(1)",
			Syntax: "key [PREFIX... prefix] [EVENTS classes] [VALUES values{NEW|OLD|BOTH|NONE}] [MAXVALUE bytes:integer] [MAXLEN records:integer] [RETAIN milliseconds:integer] [ONFULL policy{TRIM|REJECT}]",
		}),
		p.feedRow(feedDrop, command.Command{
			Name: "FEED.DROP", Arity: 2, Flags: command.Write, Keys: name(command.RM | command.Delete), Extra: "dangerous",
			Summary: "Deletes a change feed and its streams.", Syntax: "key", Complexity: "O(1)",
		}),
		p.feedRow(feedInfo, command.Command{
			Name: "FEED.INFO", Arity: 2, Flags: command.ReadOnly, Keys: name(command.RO | command.Access),
			Summary: "Returns the options of a change feed, and its streams with their consumer lag.", Syntax: "key", Complexity: "O(N)",
		}),
		p.feedRow(feedList, command.Command{
			Name: "FEED.LIST", Arity: 1, Flags: command.ReadOnly, Summary: "Lists the change feeds of the selected database.", Complexity: "O(N)",
		}),
	}
}

// feedRow completes the descriptor of a command that runs on a worker of the leader.
func (p *Process) feedRow(h search.Handler, c command.Command) session.Row {
	c.Group, c.Since, c.Flags = "stream", "0.5.0", c.Flags|command.NoScript
	return session.Row{
		Command: c, AtLeader: true, Alone: true,
		Denied: func(client session.Client) string {
			return client.Host().Node.RefuseUnsupported(command.Lookup([]byte(command.CreateFeed)), c.Name)
		},
		Run: func(client session.Client, args [][]byte, _ *resp.Writer) {
			caller := search.Caller{Limits: client.Limits(), DB: client.DB(), Importer: client.IsImporter(), Arrived: time.Now()}
			client.Coordinate(args, func(args [][]byte, w *resp.Writer) { p.search.Run(h, caller, args, w) })
		},
	}
}

// feedCreate implements FEED.CREATE. It succeeds if the same feed exists, so applications can run it at each start.
func feedCreate(s *search.Service, c search.Caller, args [][]byte, w *resp.Writer) error {
	d, err := parseFeed(c.DB, args)
	if err != nil {
		return err
	}
	if why := feedDenial(c.Limits, &d, args); why != "" {
		w.Error(why)
		return nil
	}
	if err = s.CreateFeed(c, &d); err == nil {
		w.Simple(reply.OK)
	}
	return err
}

// feedDenial returns the error for a user who may not read all keys that the feed would record, or "". A feed that can
// refuse writes also needs the permission to write them.
func feedDenial(limits string, d *keyspace.FeedDefinition, args [][]byte) string {
	if limits == "" {
		return ""
	}
	access, verb := rights.Read, "read"
	if d.Reject {
		access, verb = rights.Read|rights.Write, "read and write"
	}
	allowed := rights.ReadLimits([]byte(limits))
	for _, prefix := range d.Prefixes {
		if !allowed.AllowsPrefix("feed.create", args, prefix, access) {
			return fmt.Sprintf("NOPERM this feed needs permission to %s all keys with the prefix %q", verb, prefix)
		}
	}
	return ""
}

func feedDrop(s *search.Service, c search.Caller, args [][]byte, w *resp.Writer) error {
	dropped, err := s.DropFeed(c, args[1])
	switch {
	case err != nil:
		return err
	case !dropped:
		return errNoFeed
	}
	w.Simple(reply.OK)
	return nil
}

func feedList(s *search.Service, c search.Caller, _ [][]byte, w *resp.Writer) error {
	feeds, err := s.Feeds(c)
	if err != nil {
		return err
	}
	w.Array(len(feeds))
	for _, f := range feeds {
		w.BulkString(f.Name)
	}
	return nil
}

func feedInfo(s *search.Service, c search.Caller, args [][]byte, w *resp.Writer) error {
	feeds, err := s.Feeds(c)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(feeds, func(f search.Feed) bool { return f.Name == string(args[1]) })
	if i < 0 {
		return errNoFeed
	}
	f := &feeds[i]
	text := func(name, value string) { w.BulkString(name); w.BulkString(value) }
	number := func(name string, n int64) { w.BulkString(name); w.Int(n) }
	w.Map(10)
	text("name", f.Name)
	w.BulkString("prefixes")
	w.Array(len(f.Prefixes))
	for _, prefix := range f.Prefixes {
		w.BulkString(prefix)
	}
	text("events", formatFeedClasses(f.Classes))
	text("values", feedValueNames[boolInt(f.NewValues)+2*boolInt(f.OldValues)])
	number("maxvalue", int64(f.MaxValue))
	number("maxlen", f.MaxLen)
	number("retain", f.Retain)
	text("onfull", feedPolicyNames[boolInt(f.Reject)])
	number("missing-shards", int64(f.MissingShards))
	w.BulkString("streams")
	w.Array(len(f.Streams))
	for _, stream := range f.Streams {
		w.Map(10)
		text("key", stream.Key)
		number("active", boolInt(stream.Active))
		number("full", boolInt(stream.Full))
		number("length", stream.Length)
		number("bytes", stream.Bytes)
		number("last-seq", int64(stream.LastSeq))
		text("last-id", stream.LastID.String())
		number("groups", stream.Groups)
		number("lag", stream.Lag)
		number("lag-ms", stream.LagMillis)
	}
	return nil
}

func boolInt(b bool) int64 {
	if b {
		return 1
	}
	return 0
}

// infoFeeds writes the Feeds section, with one line for each feed. It covers the shards that this node leads.
func infoFeeds(f *infoSnapshot, b *infoText) {
	feeds := f.process.search.LedFeeds()
	b.int("feeds", int64(len(feeds)))
	for i, feed := range feeds {
		var sum keyspace.FeedStreamStatus
		for _, s := range feed.Streams {
			sum.Length, sum.Bytes, sum.Lag = sum.Length+s.Length, sum.Bytes+s.Bytes, sum.Lag+s.Lag
			sum.LagMillis, sum.Full = max(sum.LagMillis, s.LagMillis), sum.Full || s.Full
		}
		b.text(fmt.Sprint("feed", i), fmt.Sprintf("name=%s,db=%d,streams=%d,records=%d,bytes=%d,lag=%d,lag_msec=%d,full=%d",
			url.PathEscape(feed.Name), feed.DB, len(feed.Streams), sum.Length, sum.Bytes, sum.Lag, sum.LagMillis, boolInt(sum.Full)))
	}
}
