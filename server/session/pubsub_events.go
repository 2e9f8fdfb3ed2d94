package session

import (
	"bytes"
	"fmt"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/pubsub"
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

// SetEvents applies a value of notify-keyspace-events.
func (h *Host) SetEvents(asked config.NotifyClass) {
	var classes keyspace.Class
	for _, c := range eventClasses {
		if asked&c.classes != 0 {
			classes |= c.class
		}
	}
	if asked&(config.NotifyKeyspace|config.NotifyKeyevent|config.NotifySubkeys) == 0 {
		classes = 0
	}
	h.events.Store(uint32(asked))
	h.Node.TellEvents(classes, h)
}

// Happened implements keyspace.Listener. It publishes an event on the keyspace and keyevent channels.
func (h *Host) Happened(db int, key []byte, e keyspace.Event) {
	if !h.Messages.Anybody() {
		return
	}
	asked := config.NotifyClass(h.events.Load())
	var room [128]byte
	if asked&config.NotifyKeyspace != 0 {
		channel := append(strconv.AppendInt(append(room[:0], "__keyspace@"...), int64(db), 10), "__:"...)
		h.publishEvent(append(channel, key...), []byte(e.Name))
	}
	if asked&config.NotifyKeyevent != 0 {
		channel := append(strconv.AppendInt(append(room[:0], "__keyevent@"...), int64(db), 10), "__:"...)
		h.publishEvent(append(channel, e.Name...), key)
	}
}

// SubkeysChanged implements keyspace.SubkeyListener. It publishes an event on the subkey channels. Names that may
// contain a separator are prefixed with their length.
func (h *Host) SubkeysChanged(db int, key []byte, e keyspace.Event, subkeys [][]byte) {
	if !h.Messages.Anybody() {
		return
	}
	asked := config.NotifyClass(h.events.Load())
	var list []byte
	for i, subkey := range subkeys {
		if i > 0 {
			list = append(list, ',')
		}
		list = fmt.Appendf(list, "%d:%s", len(subkey), subkey)
	}
	if asked&config.NotifySubkeyspace != 0 {
		h.publishEvent(fmt.Appendf(nil, "__subkeyspace@%d__:%s", db, key), fmt.Appendf(nil, "%s|%s", e.Name, list))
	}
	if asked&config.NotifySubkeyevent != 0 {
		h.publishEvent(fmt.Appendf(nil, "__subkeyevent@%d__:%s", db, e.Name), fmt.Appendf(nil, "%d:%s|%s", len(key), key, list))
	}
	if asked&config.NotifySubkeyspaceItem != 0 && !bytes.ContainsRune(key, '\n') { // the channel would be ambiguous
		for _, subkey := range subkeys {
			h.publishEvent(fmt.Appendf(nil, "__subkeyspaceitem@%d__:%s\n%s", db, key, subkey), []byte(e.Name))
		}
	}
	if asked&config.NotifySubkeyspaceEvent != 0 {
		h.publishEvent(fmt.Appendf(nil, "__subkeyspaceevent@%d__:%s|%s", db, e.Name, key), list)
	}
}

// publishEvent publishes a keyspace notification. In cluster mode, as in Redis Cluster, only this node's clients
// receive it: a client that needs all events must connect to all nodes.
func (h *Host) publishEvent(channel, text []byte) {
	if h.Node.Clustered {
		h.Messages.PublishOwn(channel, text)
		return
	}
	h.Messages.Publish(pubsub.Channel, channel, text)
}

// eventsLag reports whether writes must wait because the loops are behind in delivering keyspace notifications.
func (h *Host) eventsLag() bool { return h.events.Load() != 0 && h.Messages.IsFull() }
