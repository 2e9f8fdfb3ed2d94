package commands

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/internal/access/accounts"
	"github.com/larder-db/larder/server/internal/pubsub"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// Package pubsub implements the channels. Sentinel clients subscribe to Sentinel events with the same commands: those
// are channels whose names start with a sign, on which each node publishes locally.

const (
	subscribeFlags   = command.PubSub | command.NoScript | command.Loading | command.Stale
	publishFlags     = command.PubSub | command.Loading | command.Stale | command.Fast | command.MayReplicate
	pubsubQueryFlags = command.PubSub | command.Loading | command.Stale | command.Tells
)

var pubsubDescriptors = []session.Descriptor{
	subscriptionDescriptor("SUBSCRIBE", -2, "2.0.0", "Subscribes to channels.", subscribe),
	subscriptionDescriptor("PSUBSCRIBE", -2, "2.0.0", "Subscribes to all channels that match glob patterns.", subscribe),
	subscriptionDescriptor("UNSUBSCRIBE", -1, "2.0.0", "Unsubscribes from the given channels, or from all channels.", unsubscribe),
	subscriptionDescriptor("PUNSUBSCRIBE", -1, "2.0.0", "Unsubscribes from the given patterns, or from all patterns.", unsubscribe),
	withShardChannels(-1, subscriptionDescriptor("SSUBSCRIBE", -2, "7.0.0", "Subscribes to shard channels.", subscribeToShard)),
	withShardChannels(-1, subscriptionDescriptor("SUNSUBSCRIBE", -1, "7.0.0", "Unsubscribes from the given shard channels, or from all shard channels.", unsubscribe)),
	publishDescriptor("PUBLISH", "2.0.0", "Publishes a message to a channel.", pubsub.Channel),
	withShardChannels(0, publishDescriptor("SPUBLISH", "7.0.0", "Publishes a message to a shard channel.", pubsub.ShardChannel)),
	{
		Name: "PUBSUB", Arity: -2, Group: "pubsub", Since: "2.8.0", Summary: "Inspects channels and subscriptions.",
		Sub: []session.Descriptor{
			pubsubDescriptor("CHANNELS", -2, pubsubQueryFlags, "2.8.0", "Lists the channels that have subscribers.", pubsubChannels(pubsub.Channel)),
			pubsubDescriptor("HELP", 2, command.Loading|command.Stale, "6.2.0", "Lists the subcommands.", pubsubHelp),
			pubsubDescriptor("NUMPAT", 2, pubsubQueryFlags, "2.8.0", "Returns the number of patterns that have subscribers.", pubsubNumPat),
			pubsubDescriptor("NUMSUB", -2, pubsubQueryFlags, "2.8.0", "Returns the number of subscribers of each given channel.", pubsubNumSub(pubsub.Channel)),
			pubsubDescriptor("SHARDCHANNELS", -2, pubsubQueryFlags, "7.0.0", "Lists the shard channels that have subscribers.", pubsubChannels(pubsub.ShardChannel)),
			pubsubDescriptor("SHARDNUMSUB", -2, pubsubQueryFlags, "7.0.0", "Returns the number of subscribers of each given shard channel.", pubsubNumSub(pubsub.ShardChannel)),
		},
	},
}

// pubsubDescriptor returns a descriptor in the "pubsub" group.
func pubsubDescriptor(name string, arity int, flags command.Flags, since, summary string, run func(session.Client, [][]byte, *resp.Writer)) session.Descriptor {
	desc := clientDescriptor(name, arity, flags, since, summary, run)
	desc.Group = "pubsub"
	return desc
}

// subscriptionDescriptor returns the descriptor of a command that subscribes or unsubscribes.
func subscriptionDescriptor(name string, arity int, since, summary string, run func(session.Client, [][]byte, *resp.Writer)) session.Descriptor {
	desc := pubsubDescriptor(name, arity, subscribeFlags, since, summary, run)
	desc.Subscribed, desc.Confirms = true, true
	return desc
}

// publishDescriptor returns the descriptor of PUBLISH or SPUBLISH.
func publishDescriptor(name, since, summary string, kind pubsub.Kind) session.Descriptor {
	desc := pubsubDescriptor(name, 3, publishFlags, since, summary, func(c session.Client, args [][]byte, w *resp.Writer) {
		defer c.Confirming()() // a message to the publisher itself follows the reply
		w.Int(int64(c.Publish(kind, args[1], args[2])))
	})
	desc.Publishes = true
	return desc
}

// withShardChannels marks the arguments of row as shard channels, for routing: only the first if last is 0, and all of
// them if last is -1.
func withShardChannels(last int, desc session.Descriptor) session.Descriptor {
	desc.Keys = []command.KeySpec{{First: 1, Last: last, Step: 1, Use: command.NotKey}}
	if last == 0 {
		desc.Keys[0].Last = 1
	}
	desc.Channels = func(args [][]byte) [][]byte {
		if last == 0 {
			return args[1:2]
		}
		return args[1:]
	}
	return desc
}

// subscriptionKind returns the kind of subscription that the running command affects, and the command's name in lower
// case.
func subscriptionKind(c session.Client) (kind pubsub.Kind, word string) {
	word = strings.ToLower(c.Command().Descriptor.Name)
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

// subscribe implements SUBSCRIBE, PSUBSCRIBE and SSUBSCRIBE. As in Redis, it sends one reply per name, even inside
// EXEC, whose array length then does not cover them all.
func subscribe(c session.Client, args [][]byte, w *resp.Writer) {
	kind, word := subscriptionKind(c)
	subscribed, index := c.Subscriptions()
	defer c.Confirming()()
	for _, name := range args[1:] {
		if !index.Subscribe(subscribed, kind, name) {
			w.Error("ERR too many subscriptions")
			return
		}
		writeConfirmation(w, word, name, kind, subscribed)
	}
	if h := c.Host().Messages; h.HasSources() { // confirm only once the other nodes relay the messages
		reply := &resp.Writer{RESP3: w.RESP3}
		reply.Append(w.Output())
		end := c.Begin(nil)
		known := func() { end(reply, func() {}) }
		if !h.WhenKnown(known) {
			known()
		}
	}
}

// subscribeToShard implements SSUBSCRIBE, which is refused inside a transaction.
func subscribeToShard(c session.Client, args [][]byte, w *resp.Writer) {
	if c.IsInExec() {
		w.Error("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client")
		return
	}
	subscribe(c, args, w)
}

// writeConfirmation writes the push reply to a subscription change, with the client's current number of subscriptions.
// A nil name is written as null.
func writeConfirmation(w *resp.Writer, word string, name []byte, kind pubsub.Kind, subscribed *pubsub.Subscriptions) {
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

// unsubscribe implements UNSUBSCRIBE, PUNSUBSCRIBE and SUNSUBSCRIBE.
func unsubscribe(c session.Client, args [][]byte, w *resp.Writer) {
	kind, word := subscriptionKind(c)
	names := args[1:]
	subscribed, index := c.Subscriptions()
	if len(names) == 0 {
		for _, name := range subscribed.Names(kind) {
			names = append(names, []byte(name))
		}
		if len(names) == 0 {
			writeConfirmation(w, word, nil, kind, subscribed)
		}
	}
	for _, name := range names {
		index.Unsubscribe(subscribed, kind, name)
		writeConfirmation(w, word, name, kind, subscribed)
	}
}

// PUBSUB CHANNELS runs on a worker if there are more than maxLoopChannels, or if its pattern may be slow to match.
const (
	maxLoopChannels = 64
	maxLoopPattern  = 32
)

// pubsubChannels returns the handler of PUBSUB CHANNELS or SHARDCHANNELS.
func pubsubChannels(kind pubsub.Kind) func(session.Client, [][]byte, *resp.Writer) {
	return func(c session.Client, args [][]byte, w *resp.Writer) {
		if len(args) > 3 {
			w.Error(fmt.Sprintf("ERR unknown subcommand or wrong number of arguments for '%s'. Try PUBSUB HELP.", resp.Shortened(args[1], resp.ShownBytes)))
			return
		}
		h, u := c.Host(), c.User()
		answer := func(args [][]byte, w *resp.Writer) {
			var pattern []byte
			if len(args) == 3 {
				pattern = args[2]
			}
			list := slices.DeleteFunc(h.Messages.Names(kind, pattern), func(name string) bool { return accounts.HidesChannel(u, name) })
			w.Array(len(list))
			for _, name := range list {
				w.BulkString(name)
			}
		}
		if h.Messages.Count(kind) <= maxLoopChannels && (len(args) == 2 || bytes.Count(args[2], []byte("*")) <= 1 && len(args[2]) <= maxLoopPattern) {
			answer(args, w)
		} else {
			c.Slowly(args, answer)
		}
	}
}

// pubsubNumSub returns the handler of PUBSUB NUMSUB or SHARDNUMSUB.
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
	writeHelp(w, "PUBSUB",
		"CHANNELS [<pattern>]",
		"    Lists the channels that have subscribers, optionally filtered by a pattern.",
		"NUMPAT",
		"    Returns the number of patterns that have subscribers.",
		"NUMSUB [<channel> ...]",
		"    Returns the number of subscribers of each given channel, excluding pattern subscribers.",
		"SHARDCHANNELS [<pattern>]",
		"    Lists the shard channels that have subscribers, optionally filtered by a pattern.",
		"SHARDNUMSUB [<shardchannel> ...]",
		"    Returns the number of subscribers of each given shard channel.")
}

// pingSubscribed writes the reply of PING for a RESP2 subscriber, which has the form of a message.
func pingSubscribed(args [][]byte, w *resp.Writer) {
	w.Array(2)
	w.BulkString("pong")
	if len(args) > 1 {
		w.Bulk(args[1])
		return
	}
	w.BulkString("")
}
