package commands

import (
	"fmt"
	"strings"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/pubsub"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// Channels are package pubsub's. Sentinel's clients subscribe to its events in the same way: these are channels whose names begin with a
// sign, on which each node publishes by itself.

const (
	subscribes = command.PubSub | command.NoScript | command.Loading | command.Stale
	publishes  = command.PubSub | command.Loading | command.Stale | command.Fast | command.MayReplicate
	asksPubSub = command.PubSub | command.Loading | command.Stale | command.Tells
)

var pubsubRows = []session.Row{
	subscriptionRow("SUBSCRIBE", -2, "2.0.0", "Has the messages of these channels sent to this connection.", subscribe),
	subscriptionRow("PSUBSCRIBE", -2, "2.0.0", "Has the messages of all channels whose names match sent to this connection.", subscribe),
	subscriptionRow("UNSUBSCRIBE", -1, "2.0.0", "Ends SUBSCRIBE, of some or all channels.", unsubscribe),
	subscriptionRow("PUNSUBSCRIBE", -1, "2.0.0", "Ends PSUBSCRIBE, of some or all patterns.", unsubscribe),
	shardChannels(-1, subscriptionRow("SSUBSCRIBE", -2, "7.0.0", "Has the messages of these shard channels sent to this connection.", subscribeToShard)),
	shardChannels(-1, subscriptionRow("SUNSUBSCRIBE", -1, "7.0.0", "Ends SSUBSCRIBE, of some or all shard channels.", unsubscribe)),
	publishRow("PUBLISH", "2.0.0", "Sends a message to the subscribers of a channel.", pubsub.Channel),
	shardChannels(0, publishRow("SPUBLISH", "7.0.0", "Sends a message to the subscribers of a shard channel.", pubsub.ShardChannel)),
	{
		Command: command.Command{Name: "PUBSUB", Arity: -2, Group: "pubsub", Since: "2.8.0", Summary: "Commands about channels."},
		Sub: []session.Row{
			pubsubRow("CHANNELS", -2, asksPubSub, "2.8.0", "Lists the channels that have subscribers.", pubsubChannels(pubsub.Channel)),
			pubsubRow("HELP", 2, command.Loading|command.Stale, "6.2.0", "Lists the subcommands.", pubsubHelp),
			pubsubRow("NUMPAT", 2, asksPubSub, "2.8.0", "Counts the patterns that have subscribers.", pubsubNumPat),
			pubsubRow("NUMSUB", -2, asksPubSub, "2.8.0", "Counts the subscribers of channels.", pubsubNumSub(pubsub.Channel)),
			pubsubRow("SHARDCHANNELS", -2, asksPubSub, "7.0.0", "Lists the shard channels that have subscribers.", pubsubChannels(pubsub.ShardChannel)),
			pubsubRow("SHARDNUMSUB", -2, asksPubSub, "7.0.0", "Counts the subscribers of shard channels.", pubsubNumSub(pubsub.ShardChannel)),
		},
	},
}

func pubsubRow(name string, arity int, flags command.Flags, since, summary string, run func(session.Client, [][]byte, *resp.Writer)) session.Row {
	row := clientRow(name, arity, flags, since, summary, run)
	row.Group, row.AtLeader = "pubsub", flags == asksPubSub
	return row
}

func subscriptionRow(name string, arity int, since, summary string, run func(session.Client, [][]byte, *resp.Writer)) session.Row {
	row := pubsubRow(name, arity, subscribes, since, summary, run)
	row.Subscribed, row.Confirms = true, true
	return row
}

func publishRow(name, since, summary string, kind pubsub.Kind) session.Row {
	row := pubsubRow(name, 3, publishes, since, summary, func(c session.Client, args [][]byte, w *resp.Writer) {
		defer c.Confirming()() // a message to the publisher itself follows the reply
		w.Int(int64(c.Publish(kind, args[1], args[2])))
	})
	row.Publishes, row.AtLeader = true, true
	return row
}

// shardChannels says that the row's first argument is a shard channel; last is -1 if all others are, too.
func shardChannels(last int, row session.Row) session.Row {
	row.Keys = []command.KeySpec{{First: 1, Last: last, Step: 1, Use: command.NotKey}}
	if last == 0 {
		row.Keys[0].Last = 1
	}
	row.Channels = func(args [][]byte) [][]byte {
		if last == 0 {
			return args[1:2]
		}
		return args[1:]
	}
	return row
}

// kindOfSubscription is what a command's name says.
func kindOfSubscription(c session.Client) (kind pubsub.Kind, word string) {
	word = strings.ToLower(c.Command().Row.Name)
	switch word[0] {
	case 'p':
		return pubsub.Pattern, word
	case 's':
		if word != "subscribe" {
			return pubsub.ShardChannel, word
		}
	}
	return pubsub.Channel, word
}

// subscribe runs SUBSCRIBE, PSUBSCRIBE and SSUBSCRIBE. As in Redis they answer once for each name, in EXEC's array too: there its length is
// too small for several names.
func subscribe(c session.Client, args [][]byte, w *resp.Writer) {
	kind, word := kindOfSubscription(c)
	subscribed, index := c.Subscriptions()
	defer c.Confirming()()
	for _, name := range args[1:] {
		if !index.Subscribe(subscribed, kind, name) {
			w.Error("ERR too many subscriptions")
			return
		}
		confirm(w, word, name, kind, subscribed)
	}
	if h := c.Host().Messages; h.HasSources() { // the client is told when it will miss nothing
		reply := &resp.Writer{RESP3: w.RESP3}
		reply.Append(w.Output())
		end := c.Begin(nil)
		known := func() { end(reply, func() {}) }
		if !h.WhenKnown(known) {
			known()
		}
	}
}

func subscribeToShard(c session.Client, args [][]byte, w *resp.Writer) {
	if c.IsInExec() {
		w.Error("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client")
		return
	}
	subscribe(c, args, w)
}

// confirm says what the client is subscribed to now. A nil name is that of nothing.
func confirm(w *resp.Writer, word string, name []byte, kind pubsub.Kind, subscribed *pubsub.Subscriptions) {
	w.Push(3)
	w.BulkString(word)
	if name == nil {
		w.Null()
	} else {
		w.Bulk(name)
	}
	count := subscribed.Count(pubsub.ShardChannel)
	if kind != pubsub.ShardChannel {
		count = subscribed.Count(pubsub.Channel) + subscribed.Count(pubsub.Pattern)
	}
	w.Int(int64(count))
}

// unsubscribe runs UNSUBSCRIBE, PUNSUBSCRIBE and SUNSUBSCRIBE.
func unsubscribe(c session.Client, args [][]byte, w *resp.Writer) {
	kind, word := kindOfSubscription(c)
	names := args[1:]
	subscribed, index := c.Subscriptions()
	if len(names) == 0 {
		for _, name := range subscribed.Names(kind) {
			names = append(names, []byte(name))
		}
		if len(names) == 0 {
			confirm(w, word, nil, kind, subscribed)
		}
	}
	for _, name := range names {
		index.Unsubscribe(subscribed, kind, name)
		confirm(w, word, name, kind, subscribed)
	}
}

func pubsubChannels(kind pubsub.Kind) func(session.Client, [][]byte, *resp.Writer) {
	return func(c session.Client, args [][]byte, w *resp.Writer) {
		if len(args) > 3 {
			w.Error(fmt.Sprintf("ERR unknown subcommand or wrong number of arguments for '%s'. Try PUBSUB HELP.", resp.Shortened(args[1], resp.ShownBytes)))
			return
		}
		h := c.Host()
		c.Slowly(args, func(args [][]byte, w *resp.Writer) { // there may be a million
			var pattern []byte
			if len(args) == 3 {
				pattern = args[2]
			}
			list := h.Messages.Names(kind, pattern)
			w.Array(len(list))
			for _, name := range list {
				w.BulkString(name)
			}
		})
	}
}

func pubsubNumSub(kind pubsub.Kind) func(session.Client, [][]byte, *resp.Writer) {
	return func(c session.Client, args [][]byte, w *resp.Writer) {
		names := args[2:]
		w.Array(2 * len(names))
		for _, name := range names {
			w.Bulk(name)
			w.Int(int64(c.Host().Messages.Subscribers(kind, name)))
		}
	}
}

func pubsubNumPat(c session.Client, _ [][]byte, w *resp.Writer) {
	w.Int(int64(c.Host().Messages.Count(pubsub.Pattern)))
}

func pubsubHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	help(w, "PUBSUB",
		"CHANNELS [<pattern>]",
		"    Lists the channels that have subscribers, or those that match.",
		"NUMPAT",
		"    Counts the patterns that have subscribers.",
		"NUMSUB [<channel> ...]",
		"    Counts the subscribers of channels, without those of patterns.",
		"SHARDCHANNELS [<pattern>]",
		"    Lists the shard channels that have subscribers, or those that match.",
		"SHARDNUMSUB [<shardchannel> ...]",
		"    Counts the subscribers of shard channels.")
}

// pingSubscribed answers PING where RESP2 allows nothing but messages.
func pingSubscribed(args [][]byte, w *resp.Writer) {
	w.Array(2)
	w.BulkString("pong")
	if len(args) > 1 {
		w.Bulk(args[1])
		return
	}
	w.BulkString("")
}
