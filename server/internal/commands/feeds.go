package commands

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/internal/coordinator"
	"github.com/larder-db/larder/server/internal/feeds"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

var errNoFeed = errors.New("no such feed")

// feedDescriptors describes the FEED.* commands. Any node of a cluster runs them for all shards. A feed's name counts as a key
// for permissions.
func (p *Process) feedDescriptors() []session.Descriptor {
	name := func(use command.KeyUse) []command.KeySpec {
		return []command.KeySpec{{First: 1, Last: 1, Step: 1, Use: use}}
	}
	return []session.Descriptor{
		p.feedDescriptor(feedCreate, command.Command{
			Name: "FEED.CREATE", Arity: -2, Flags: command.Write | command.DenyOOM, Keys: name(command.RW | command.Access | command.Insert), Extra: "dangerous",
			Summary: "Creates a change feed, which records the changes of keys in streams.", Complexity: "O(1)",
			Syntax: "key [PREFIX... prefix] [EVENTS classes] [VALUES values{NEW|OLD|BOTH|NONE}] [MAXVALUE bytes:integer] [MAXLEN records:integer] [MAXBYTES size] [RETAIN milliseconds:integer] [ONFULL policy{TRIM|REJECT}] [ADOPT... stream]",
		}),
		p.feedDescriptor(feedAlter, command.Command{
			Name: "FEED.ALTER", Arity: -4, Flags: command.Write, Keys: name(command.RW | command.Update | command.Delete), Extra: "dangerous", Since: "0.6.0",
			Summary: "Changes the limits of a change feed.", Complexity: "O(N)",
			Syntax: "key [MAXVALUE bytes:integer] [MAXLEN records:integer] [MAXBYTES size] [RETAIN milliseconds:integer] [ONFULL policy{TRIM|REJECT}]",
		}),
		p.feedDescriptor(feedDrop, command.Command{
			Name: "FEED.DROP", Arity: 2, Flags: command.Write, Keys: name(command.RM | command.Delete), Extra: "dangerous",
			Summary: "Deletes a change feed and its streams.", Syntax: "key", Complexity: "O(1)",
		}),
		p.feedDescriptor(feedInfo, command.Command{
			Name: "FEED.INFO", Arity: 2, Flags: command.ReadOnly, Keys: name(command.RO | command.Access),
			Summary: "Returns the options of a change feed, and its streams with their consumer lag.", Syntax: "key", Complexity: "O(N)",
		}),
		p.feedDescriptor(feedList, command.Command{
			Name: "FEED.LIST", Arity: 1, Flags: command.ReadOnly, Summary: "Lists the change feeds of the selected database.", Complexity: "O(N)",
		}),
	}
}

// feedDescriptor completes the descriptor of a command that runs on a worker of the leader.
func (p *Process) feedDescriptor(h coordinator.Handler, c command.Command) session.Descriptor {
	c.Group, c.Since, c.Flags = "stream", cmp.Or(c.Since, "0.5.0"), c.Flags|command.NoScript
	return session.Descriptor{
		Command: c, Alone: true,
		Run: func(client session.Client, args [][]byte, w *resp.Writer) {
			if why := c.ClaimRefusal(nil, client.DB(), client.Host().Node.Claimed().Has); why != "" && !client.IsImporter() {
				w.Error(why)
				return
			}
			caller := coordinator.Caller{Limits: client.Limits(), DB: client.DB(), Importer: client.IsImporter(), Arrived: time.Now()}
			client.Coordinate(args, func(args [][]byte, w *resp.Writer) { p.coordinator.Run(h, caller, args, w) })
		},
	}
}

// feedCreate implements FEED.CREATE. It succeeds if the same feed exists, so applications can run it at each start.
func feedCreate(s *coordinator.Service, c coordinator.Caller, args [][]byte, w *resp.Writer) error {
	d, adopt, err := parseFeed(c.DB, args)
	if err != nil {
		return err
	}
	if why := cmp.Or(feedDenial("feed.create", c.Limits, &d, args), adoptionDenial(c.Limits, adopt)); why != "" {
		w.Error(why)
		return nil
	}
	if err = s.CreateFeed(c, &d, adopt); err == nil {
		w.Simple(reply.OK)
	}
	return err
}

// feedAlter implements FEED.ALTER. The options that are not given keep their values.
func feedAlter(s *coordinator.Service, c coordinator.Caller, args [][]byte, w *resp.Writer) error {
	f, err := findFeed(s, c, args[1])
	if err == nil {
		err = parseFeedLimits(&f.FeedDefinition, args)
	}
	if err != nil {
		return err
	}
	if why := feedDenial("feed.alter", c.Limits, &f.FeedDefinition, args); why != "" {
		w.Error(why)
		return nil
	}
	if err = s.AlterFeed(c, &f.FeedDefinition); err == nil {
		w.Simple(reply.OK)
	}
	return err
}

// findFeed returns a feed of the caller's database.
func findFeed(s *coordinator.Service, c coordinator.Caller, name []byte) (*feeds.Feed, error) {
	list, err := s.Feeds(c)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(list, func(f feeds.Feed) bool { return f.Name == string(name) })
	if i < 0 {
		return nil, errNoFeed
	}
	return &list[i], nil
}

// feedDenial returns the error for a user who may not read all keys that the feed would record, or "". A feed that can
// refuse writes also needs the permission to write them.
func feedDenial(name, limits string, d *keyspace.FeedDefinition, args [][]byte) string {
	if limits == "" {
		return ""
	}
	access, verb := rights.Read, "read"
	if d.Reject {
		access, verb = rights.Read|rights.Write, "read and write"
	}
	allowed := rights.ReadLimits([]byte(limits))
	for _, prefix := range d.Prefixes {
		if !allowed.AllowsPrefix(name, args, prefix, access) {
			return fmt.Sprintf("NOPERM this feed needs permission to %s all keys with the prefix %q", verb, prefix)
		}
	}
	return ""
}

// adoptionDenial returns the error for a user who may not write all streams that a feed would adopt and later trim, or "".
func adoptionDenial(limits string, streams []string) string {
	if limits == "" {
		return ""
	}
	allowed := rights.ReadLimits([]byte(limits))
	for _, stream := range streams {
		call := rights.Call{Args: [][]byte{[]byte("feed.create"), []byte(stream)}, Keys: []rights.Key{{At: 1, Access: rights.Read | rights.Write}}}
		if denied, _ := allowed.Check("feed.create", &call); denied != rights.Allowed {
			return fmt.Sprintf("NOPERM ADOPT needs permission to read and write the stream %q", stream)
		}
	}
	return ""
}

func feedDrop(s *coordinator.Service, c coordinator.Caller, args [][]byte, w *resp.Writer) error {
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

func feedList(s *coordinator.Service, c coordinator.Caller, _ [][]byte, w *resp.Writer) error {
	list, err := s.Feeds(c)
	if err != nil {
		return err
	}
	w.Array(len(list))
	for _, f := range list {
		w.BulkString(f.Name)
	}
	return nil
}

func feedInfo(s *coordinator.Service, c coordinator.Caller, args [][]byte, w *resp.Writer) error {
	f, err := findFeed(s, c, args[1])
	if err != nil {
		return err
	}
	text := func(name, value string) { w.BulkString(name); w.BulkString(value) }
	number := func(name string, n int64) { w.BulkString(name); w.Int(n) }
	w.Map(12)
	text("name", f.Name)
	w.BulkString("prefixes")
	w.Array(len(f.Prefixes))
	for _, prefix := range f.Prefixes {
		w.BulkString(prefix)
	}
	text("events", formatFeedClasses(f.Classes))
	text("values", formatFeedValues(&f.FeedDefinition))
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
	number("maxbytes", f.MaxBytes)
	number("quota", f.Quota)
	return nil
}

func boolInt(b bool) int64 {
	if b {
		return 1
	}
	return 0
}

// infoFeeds writes the Feeds section, with one line for each feed. It covers the shards that this node leads, and
// the databases of the viewer.
func infoFeeds(f *infoSnapshot, b *infoText) {
	list := slices.DeleteFunc(slices.Clone(f.process.coordinator.FeedWatcher.Led()), func(feed feeds.Feed) bool { return f.viewer.hides(feed.DB, feed.Name) })
	b.int("feeds", int64(len(list)))
	for i, feed := range list {
		var sum keyspace.FeedStreamStatus
		for _, s := range feed.Streams {
			sum.Length, sum.Bytes, sum.Lag = sum.Length+s.Length, sum.Bytes+s.Bytes, sum.Lag+s.Lag
			sum.LagMillis, sum.Full = max(sum.LagMillis, s.LagMillis), sum.Full || s.Full
		}
		b.text(fmt.Sprint("feed", i), fmt.Sprintf("name=%s,db=%d,streams=%d,records=%d,bytes=%d,lag=%d,lag_msec=%d,full=%d",
			url.PathEscape(feed.Name), feed.DB, len(feed.Streams), sum.Length, sum.Bytes, sum.Lag, sum.LagMillis, boolInt(sum.Full)))
	}
}
