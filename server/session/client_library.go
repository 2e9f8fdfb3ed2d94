package session

import (
	"strconv"
	"strings"

	"github.com/larder-db/larder/server/session/internal/stalemap"
)

// Larder moves leaders and slots between running nodes far more often than Redis Cluster does, and client libraries differ in the
// signals that they understand. A node therefore chooses its signal by the library that CLIENT SETINFO has named.
// TestClusterClientsSurviveMoves in package integration checks each row with the real library.

// libraryTraits describes how a client library copes with slots that have moved in cluster mode.
type libraryTraits struct {
	// pipelines are forwarded if it may neither repeat them nor reload its slot map after MOVED (forward_cluster.go).
	pipelines stalemap.Policy
	// reloadsMasters is set if it lists the masters again after CLUSTERDOWN, and repeats the command (route_master.go).
	reloadsMasters bool
	subscriber     subscriberPolicy
}

// subscriberPolicy specifies what happens to the subscriber of a shard channel that another node now leads.
type subscriberPolicy uint8

const (
	// keepOnReplica is Redis's behavior: the subscription lasts while the node has a replica, and then ends with sunsubscribe.
	keepOnReplica subscriberPolicy = iota
	// keepAnywhere is for libraries that follow neither sunsubscribe nor MOVED, and that renew all subscriptions of a lost connection
	// in one command. Any node accepts channels of any slots from them, because messages are relayed even to a node without a replica.
	keepAnywhere
	// notifySubscriber is for libraries that follow sunsubscribe. They also subscribe at the new leader whenever they reload their
	// map, and would then get each message twice.
	notifySubscriber
	// closeSubscriber replaces notifySubscriber for libraries that react only to a lost connection.
	closeSubscriber
)

// library returns the traits of the client's library. Wrappers append their own name in parentheses.
func (t *Traits) library() libraryTraits {
	oldIoredis := libraryTraits{pipelines: stalemap.AllSlots, subscriber: closeSubscriber}
	name, _, _ := strings.Cut(t.LibName, "(")
	switch name {
	case "":
		if strings.HasPrefix(t.Name, "ioredis-cluster(") { // its default name for a subscriber's connection
			return oldIoredis
		}
		return libraryTraits{pipelines: stalemap.LostSlots} // it may be a version of ioredis without CLIENT SETINFO
	case "iovalkey":
		return oldIoredis
	case "ioredis":
		if !isVersionAtLeast(t.LibVer, 6, 1) {
			return oldIoredis
		}
		return libraryTraits{subscriber: notifySubscriber}
	case "node-redis":
		return libraryTraits{subscriber: notifySubscriber}
	case "redis-py", "valkey-py":
		return libraryTraits{reloadsMasters: true, subscriber: keepAnywhere}
	case "go-redis":
		return libraryTraits{subscriber: keepAnywhere}
	}
	return libraryTraits{}
}

// isVersionAtLeast compares a version such as 6.2.0. A part that is not a number counts as 0.
func isVersionAtLeast(version string, major, minor int) bool {
	first, rest, _ := strings.Cut(version, ".")
	second, _, _ := strings.Cut(rest, ".")
	gotMajor, _ := strconv.Atoi(first)
	gotMinor, _ := strconv.Atoi(second)
	return gotMajor > major || gotMajor == major && gotMinor >= minor
}
