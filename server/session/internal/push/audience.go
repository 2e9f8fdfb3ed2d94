package push

import (
	"bytes"
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/server/internal/pubsub"
)

// This file describes a node's subscribers for the log entry of a script.
//
// Only that node knows the subscribers that PUBLISH and PUBSUB count, so the entry carries them as a command.Audience. To keep entries
// small, names are listed only for scripts that mention one of those commands. If the names do not fit, the script's arguments are
// listed instead, because libraries usually pass their channels.
//
// Invariant: an audience appears to list all names of a kind only if it does.

// maxChannelArgs is the number of a script's first arguments that are looked up as channels, and maxChannelArgBytes the
// size of the longest one.
const maxChannelArgs, maxChannelArgBytes = 16, 256

// audienceKinds pairs the hub's kinds with the logged ones. Patterns come first, since they affect every channel.
var audienceKinds = [...]struct {
	hub    pubsub.Kind
	logged command.SubscriptionKind
}{{pubsub.Pattern, command.ToPattern}, {pubsub.Channel, command.ToChannel}, {pubsub.ShardChannel, command.ToShardChannel}}

// SubscriberCounts has the node's subscriptions; see pubsub.Hub.
type SubscriberCounts interface {
	Count(kind pubsub.Kind) int
	Census(kind pubsub.Kind) []pubsub.Tally
	Subscribers(kind pubsub.Kind, name []byte) int
}

// AudienceOf describes the current subscribers for a script with the given keys and arguments. It calls usesPubSub only if there are any.
func AudienceOf(hub SubscriberCounts, args [][]byte, usesPubSub func() bool) command.Audience {
	a := command.NewAudience(hub.Count(pubsub.Channel), hub.Count(pubsub.Pattern), hub.Count(pubsub.ShardChannel))
	if len(a) == 0 || !usesPubSub() {
		return a
	}
	// The totals come from the same lists as the names, so that a concurrent change cannot hide a subscriber.
	var lists [len(audienceKinds)][]pubsub.Tally
	var totals [len(audienceKinds)]int
	for _, kind := range audienceKinds {
		if lists[kind.hub] = hub.Census(kind.hub); lists[kind.hub] != nil {
			totals[kind.hub] = len(lists[kind.hub])
		} else if totals[kind.hub] = hub.Count(kind.hub); totals[kind.hub] > 0 && kind.hub != pubsub.Pattern {
			totals[kind.hub] = max(totals[kind.hub], maxChannelArgs+1) // arguments never complete the kind
		}
	}
	a = command.NewAudience(totals[pubsub.Channel], totals[pubsub.Pattern], totals[pubsub.ShardChannel])
	for _, kind := range audienceKinds {
		list := lists[kind.hub]
		if all, fits := withTallies(a, kind.logged, list); fits && len(list) == totals[kind.hub] {
			a = all
		} else if kind.hub != pubsub.Pattern {
			a, _ = withTallies(a, kind.logged, tallyArguments(hub, kind.hub, args, list)) // as many as fit
		}
	}
	return a
}

// withTallies adds names to a until one does not fit.
func withTallies(a command.Audience, kind command.SubscriptionKind, list []pubsub.Tally) (_ command.Audience, fits bool) {
	for _, t := range list {
		if a, fits = a.With(kind, t.Name, t.Clients); !fits {
			return a, false
		}
	}
	return a, true
}

// tallyArguments returns the subscribers of those arguments that may be channels. It takes them from census unless that
// is nil.
func tallyArguments(hub SubscriberCounts, kind pubsub.Kind, args [][]byte, census []pubsub.Tally) (list []pubsub.Tally) {
	for _, arg := range args[:min(len(args), maxChannelArgs)] {
		isArg := func(t pubsub.Tally) bool { return t.Name == string(arg) }
		if len(arg) > maxChannelArgBytes || slices.ContainsFunc(list, isArg) {
			continue
		}
		t := pubsub.Tally{Name: string(arg)}
		if census == nil {
			t.Clients = hub.Subscribers(kind, arg)
		} else if i := slices.IndexFunc(census, isArg); i >= 0 {
			t = census[i]
		}
		list = append(list, t)
	}
	return list
}

// MentionsPubSub reports whether a script's source, keys or arguments name PUBLISH, SPUBLISH or PUBSUB. p may be nil.
func MentionsPubSub(p *script.Program, args [][]byte) bool {
	return p != nil && p.MentionsPubSub() || slices.ContainsFunc(args, func(arg []byte) bool {
		return bytes.EqualFold(arg, []byte("PUBLISH")) || bytes.EqualFold(arg, []byte("SPUBLISH")) || bytes.EqualFold(arg, []byte("PUBSUB"))
	})
}
