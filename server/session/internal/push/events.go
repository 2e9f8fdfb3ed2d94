package push

import (
	"bytes"
	"fmt"
	"strconv"
	"sync/atomic"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/pubsub"
)

// Keyspace notifications follow notify-keyspace-events. On the leader, Apply reports events in redis-server's order
// while it runs an entry. Reads that run outside the log report their key misses when they are answered.

// eventClasses maps the flags of notify-keyspace-events to the keyspace's event classes.
var eventClasses = []struct {
	classes config.NotifyClass
	class   keyspace.Class
}{
	{config.NotifyGeneric, keyspace.ClassGeneric}, {config.NotifyString, keyspace.ClassString}, {config.NotifyList, keyspace.ClassList},
	{config.NotifySet, keyspace.ClassSet}, {config.NotifyHash, keyspace.ClassHash}, {config.NotifyZset, keyspace.ClassZSet},
	{config.NotifyExpired, keyspace.ClassExpired}, {config.NotifyEvicted, keyspace.ClassEvicted}, {config.NotifyStream, keyspace.ClassStream},
	{config.NotifyModule, keyspace.ClassModule}, {config.NotifyNew, keyspace.ClassNew}, {config.NotifyKeyMiss, keyspace.ClassMiss},
	{config.NotifyOverwritten, keyspace.ClassOverwritten}, {config.NotifyTypeChanged, keyspace.ClassTypeChanged}, {config.NotifySubkeys, keyspace.ClassSubkeys},
}

// Events publishes keyspace notifications. It is safe for concurrent use after Init.
type Events struct {
	hub       *pubsub.Hub
	clustered bool
	asked     atomic.Uint32 // notify-keyspace-events
}

// Init sets the hub, and whether the node is in cluster mode.
func (x *Events) Init(hub *pubsub.Hub, clustered bool) { x.hub, x.clustered = hub, clustered }

// Asked returns the value of notify-keyspace-events.
func (x *Events) Asked() config.NotifyClass { return config.NotifyClass(x.asked.Load()) }

// Configure applies a value of notify-keyspace-events, and returns the classes of events that the shards must report.
func (x *Events) Configure(asked config.NotifyClass) keyspace.Class {
	var classes keyspace.Class
	for _, c := range eventClasses {
		if asked&c.classes != 0 {
			classes |= c.class
		}
	}
	if asked&(config.NotifyKeyspace|config.NotifyKeyevent|config.NotifySubkeys) == 0 {
		classes = 0
	}
	x.asked.Store(uint32(asked))
	return classes
}

// Happened implements keyspace.Listener. It publishes an event on the keyspace and keyevent channels.
func (x *Events) Happened(db int, key []byte, e keyspace.Event) {
	if !x.hub.Anybody() {
		return
	}
	asked := x.Asked()
	var room [128]byte
	if asked&config.NotifyKeyspace != 0 {
		channel := append(strconv.AppendInt(append(room[:0], "__keyspace@"...), int64(db), 10), "__:"...)
		x.publish(append(channel, key...), []byte(e.Name))
	}
	if asked&config.NotifyKeyevent != 0 {
		channel := append(strconv.AppendInt(append(room[:0], "__keyevent@"...), int64(db), 10), "__:"...)
		x.publish(append(channel, e.Name...), key)
	}
}

// SubkeysChanged implements keyspace.Listener. It publishes an event on the subkey channels. Names that may
// contain a separator are prefixed with their length.
func (x *Events) SubkeysChanged(db int, key []byte, e keyspace.Event, subkeys [][]byte) {
	if !x.hub.Anybody() {
		return
	}
	asked := x.Asked()
	var list []byte
	for i, subkey := range subkeys {
		if i > 0 {
			list = append(list, ',')
		}
		list = fmt.Appendf(list, "%d:%s", len(subkey), subkey)
	}
	if asked&config.NotifySubkeyspace != 0 {
		x.publish(fmt.Appendf(nil, "__subkeyspace@%d__:%s", db, key), fmt.Appendf(nil, "%s|%s", e.Name, list))
	}
	if asked&config.NotifySubkeyevent != 0 {
		x.publish(fmt.Appendf(nil, "__subkeyevent@%d__:%s", db, e.Name), fmt.Appendf(nil, "%d:%s|%s", len(key), key, list))
	}
	if asked&config.NotifySubkeyspaceItem != 0 && !bytes.ContainsRune(key, '\n') { // the channel would be ambiguous
		for _, subkey := range subkeys {
			x.publish(fmt.Appendf(nil, "__subkeyspaceitem@%d__:%s\n%s", db, key, subkey), []byte(e.Name))
		}
	}
	if asked&config.NotifySubkeyspaceEvent != 0 {
		x.publish(fmt.Appendf(nil, "__subkeyspaceevent@%d__:%s|%s", db, e.Name, key), list)
	}
}

// publish publishes a keyspace notification. In cluster mode, as in Redis Cluster, only this node's clients
// receive it: a client that needs all events must connect to all nodes.
func (x *Events) publish(channel, text []byte) {
	if x.clustered {
		x.hub.PublishOwn(channel, text)
		return
	}
	x.hub.Publish(pubsub.Channel, channel, text)
}

// Lags reports whether writes must wait because the loops are behind in delivering keyspace notifications.
func (x *Events) Lags() bool { return x.Asked() != 0 && x.hub.IsFull() }
