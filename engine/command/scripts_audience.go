package command

import (
	"bytes"
	"encoding/binary"
	"iter"
	"slices"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// SubscriptionKind is the type of a name that clients subscribe to.
type SubscriptionKind uint8

// The kinds of subscriptions. Their values are logged.
const (
	ToChannel SubscriptionKind = iota
	ToPattern
	ToShardChannel
	subscriptionKinds
)

// Audience describes the subscribers that a node knew when it logged a script. PUBLISH and PUBSUB answer from it, so
// that all replicas give the script the same replies. It follows the script's options after a colon:
//
//	for each kind    uvarint  number of names that have subscribers
//	for some names   byte     kind
//	                 uvarint  length, followed by the name
//	                 uvarint  number of subscribers, which may be 0
//
// A kind is complete if all of its names that have subscribers are listed. Otherwise an unlisted name counts as having
// one subscriber, because libraries stop publishing at 0. An empty Audience means that there are no subscribers, and a
// nil one that the entry predates audiences.
type Audience []byte

// MaxAudienceBytes limits the size of an Audience.
const MaxAudienceBytes = 2 << 10

// NewAudience returns an Audience that lists no names, given how many names of each kind have subscribers.
func NewAudience(channels, patterns, shardChannels int) Audience {
	a := Audience{}
	if channels+patterns+shardChannels > 0 {
		for _, n := range [...]int{channels, patterns, shardChannels} {
			a = binary.AppendUvarint(a, uint64(n))
		}
	}
	return a
}

// With lists a name, which must not be listed yet. It returns a and false if the result would exceed MaxAudienceBytes.
func (a Audience) With(kind SubscriptionKind, name string, subscribers int) (_ Audience, fits bool) {
	const maxOverhead = 1 + 2*binary.MaxVarintLen32
	if len(a) == 0 || len(a)+len(name)+maxOverhead > MaxAudienceBytes {
		return a, false
	}
	a = append(binary.AppendUvarint(append(a, byte(kind)), uint64(len(name))), name...)
	return binary.AppendUvarint(a, uint64(subscribers)), true
}

// SetAudience stores a in a command that LoggedScript returned, in place of any earlier one. It modifies args, but not
// the bytes of its elements.
func SetAudience(args [][]byte, a Audience) {
	if extraScriptArgs(args[0]) > 0 {
		args[1] = slices.Concat(optionDigits(args[1]), []byte(":"), a)
	}
}

// cutUvarint removes a number from the start of b. It returns nil and 0 if b is malformed.
func cutUvarint(b []byte) (rest []byte, n int64) {
	u, size := binary.Uvarint(b)
	if size <= 0 || u > 1<<40 {
		return nil, 0
	}
	return b[size:], int64(u)
}

// split returns the number of names of each kind that have subscribers, and the encoded list of names.
func (a Audience) split() (totals [subscriptionKinds]int64, list []byte) {
	list = a
	for kind := range totals {
		list, totals[kind] = cutUvarint(list)
	}
	return totals, list
}

// listed iterates over the listed names of a kind and their numbers of subscribers.
func (a Audience) listed(kind SubscriptionKind) iter.Seq2[[]byte, int64] {
	return func(yield func([]byte, int64) bool) {
		for _, list := a.split(); len(list) > 0; {
			matches := SubscriptionKind(list[0]) == kind
			rest, length := cutUvarint(list[1:])
			if length > int64(len(rest)) {
				return
			}
			var subscribers int64
			if list, subscribers = cutUvarint(rest[length:]); matches && !yield(rest[:length], subscribers) {
				return
			}
		}
	}
}

// isComplete reports whether all names of a kind that have subscribers are listed.
func (a Audience) isComplete(kind SubscriptionKind) bool {
	totals, _ := a.split()
	for _, subscribers := range a.listed(kind) {
		totals[kind] -= min(subscribers, 1)
	}
	return totals[kind] <= 0
}

// subscribers returns the number of subscribers of one name.
func (a Audience) subscribers(kind SubscriptionKind, name []byte) int64 {
	for listed, subscribers := range a.listed(kind) {
		if bytes.Equal(listed, name) {
			return subscribers
		}
	}
	if a.isComplete(kind) {
		return 0
	}
	return 1
}

// maxAudienceGlobWork limits the byte comparisons for one pattern and one channel, as the delivery of messages does.
const maxAudienceGlobWork = 1 << 20

// receivers returns the reply of PUBLISH, or of SPUBLISH if shard is set. It passes its cost in steps to spend.
func (a Audience) receivers(shard bool, channel []byte, spend func(steps int)) int64 {
	spend(len(a) / bytesPerStep)
	if shard {
		return a.subscribers(ToShardChannel, channel)
	}
	n := a.subscribers(ToChannel, channel)
	for pattern, subscribers := range a.listed(ToPattern) {
		matches, work := value.GlobWithin(pattern, channel, maxAudienceGlobWork)
		if spend(work / bytesPerStep); matches {
			n += subscribers
		}
	}
	if n == 0 && !a.isComplete(ToPattern) {
		return 1
	}
	return n
}

// replyPubSub implements PUBSUB. It passes its cost in steps to spend. hideEvents omits the channels of keyspace events
// from lists, because their names reveal keys.
func (a Audience) replyPubSub(args [][]byte, hideEvents bool, spend func(steps int), to reply.Writer) {
	sub, names, kind := args[1], args[2:], ToChannel
	if isWord(sub, "SHARDNUMSUB") || isWord(sub, "SHARDCHANNELS") {
		sub, kind = sub[len("SHARD"):], ToShardChannel
	}
	switch {
	case isWord(sub, "NUMSUB"):
		spend(len(names) * (1 + len(a)/bytesPerStep))
		to.Array(2 * len(names))
		for _, name := range names {
			to.Bulk(name)
			to.Int(a.subscribers(kind, name))
		}
	case isWord(sub, "NUMPAT") && len(names) == 0:
		totals, _ := a.split()
		to.Int(totals[ToPattern])
	case isWord(sub, "CHANNELS") && len(names) <= 1:
		a.replyChannels(kind, names, hideEvents, spend, to)
	case isWord(sub, "NUMPAT") || isWord(sub, "CHANNELS"):
		to.Error(errArityInScript)
	default:
		to.Error(errUnknownInScript)
	}
}

// replyChannels implements PUBSUB CHANNELS and SHARDCHANNELS. patterns has at most one element.
func (a Audience) replyChannels(kind SubscriptionKind, patterns [][]byte, hideEvents bool, spend func(steps int), to reply.Writer) {
	if spend(len(a) / bytesPerStep); !a.isComplete(kind) {
		to.Error("ERR There are too many channels to list them in a script. Send PUBSUB outside the script.")
		return
	}
	var list [][]byte
	for name, subscribers := range a.listed(kind) {
		matches, work := true, 0
		if len(patterns) > 0 {
			matches, work = value.GlobWithin(patterns[0], name, maxAudienceGlobWork)
		}
		if spend(work / bytesPerStep); matches && subscribers > 0 && !(hideEvents && bytes.HasPrefix(name, []byte("__"))) {
			list = append(list, name)
		}
	}
	to.Array(len(list))
	for _, name := range list {
		to.Bulk(name)
	}
}
