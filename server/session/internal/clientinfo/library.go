package clientinfo

import (
	"strconv"
	"strings"

	"github.com/larder-db/larder/server/session/internal/stalemap"
)

// Larder moves leaders and slots between running nodes far more often than Redis Cluster does, and client libraries differ in the
// signals that they understand. A node therefore chooses its signal by the library that CLIENT SETINFO has named.
// TestClusterClientsSurviveMoves in package integration checks each row with the real library.

// Library describes how a client library copes with slots that have moved in cluster mode.
type Library struct {
	// Pipelines are forwarded if it may neither repeat them nor reload its slot map after MOVED.
	Pipelines stalemap.Policy
	// ReloadsMasters is set if it lists the masters again after CLUSTERDOWN, and repeats the command.
	ReloadsMasters bool
	Subscriber     SubscriberPolicy
}

// SubscriberPolicy specifies what happens to the subscriber of a shard channel that another node now leads.
type SubscriberPolicy uint8

const (
	// KeepOnReplica is Redis's behavior: the subscription lasts while the node has a replica, and then ends with sunsubscribe.
	KeepOnReplica SubscriberPolicy = iota
	// KeepAnywhere is for libraries that follow neither sunsubscribe nor MOVED, and that renew all subscriptions of a lost connection
	// in one command. Any node accepts channels of any slots from them, because messages are relayed even to a node without a replica.
	KeepAnywhere
	// NotifySubscriber is for libraries that follow sunsubscribe. They also subscribe at the new leader whenever they reload their
	// map, and would then get each message twice.
	NotifySubscriber
	// CloseSubscriber replaces NotifySubscriber for libraries that react only to a lost connection.
	CloseSubscriber
)

// LibraryOf returns the traits of a library, given its name and version and the client's name. Wrappers append their own name in parentheses.
func LibraryOf(library, version, client string) Library {
	oldIoredis := Library{Pipelines: stalemap.AllSlots, Subscriber: CloseSubscriber}
	name, _, _ := strings.Cut(library, "(")
	switch name {
	case "":
		if strings.HasPrefix(client, "ioredis-cluster(") { // its default name for a subscriber's connection
			return oldIoredis
		}
		return Library{Pipelines: stalemap.LostSlots} // it may be a version of ioredis without CLIENT SETINFO
	case "iovalkey":
		return oldIoredis
	case "ioredis":
		if !isVersionAtLeast(version, 6, 1) {
			return oldIoredis
		}
		return Library{Subscriber: NotifySubscriber}
	case "node-redis":
		return Library{Subscriber: NotifySubscriber}
	case "redis-py", "valkey-py":
		return Library{ReloadsMasters: true, Subscriber: KeepAnywhere}
	case "go-redis":
		return Library{Subscriber: KeepAnywhere}
	}
	return Library{}
}

// isVersionAtLeast compares a version such as 6.2.0. A part that is not a number counts as 0.
func isVersionAtLeast(version string, major, minor int) bool {
	first, rest, _ := strings.Cut(version, ".")
	second, _, _ := strings.Cut(rest, ".")
	gotMajor, _ := strconv.Atoi(first)
	gotMinor, _ := strconv.Atoi(second)
	return gotMajor > major || gotMajor == major && gotMinor >= minor
}

// KeepsMovedChannel reports whether a subscription continues although another node leads its shard.
func (p SubscriberPolicy) KeepsMovedChannel(hasReplica, readOnly bool) bool {
	return p == KeepAnywhere || hasReplica && (p == KeepOnReplica || readOnly)
}
