package session

import (
	"bytes"
	"fmt"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/pubsub"
	"github.com/larder-db/larder/server/resp"
)

// Changes of keys are published as notify-keyspace-events says. On the leader, Apply reports them in redis-server's order while it
// runs an entry. Reads that no entry runs tell of the keys that they have missed when they are answered.

// eventClasses are the classes of events by the letters of notify-keyspace-events.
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

// SetEvents has the events published that notify-keyspace-events names.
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

// Happened implements keyspace.Listener.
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

// SubkeysChanged implements keyspace.SubkeyListener. A name that may contain the separator is preceded by its length.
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

// publishEvent publishes what happened here. In a cluster each node's clients hear of its own keys alone, as in Redis Cluster: a
// client that needs all events connects to all nodes.
func (h *Host) publishEvent(channel, text []byte) {
	if h.Node.Clustered {
		h.Messages.PublishOwn(channel, text)
		return
	}
	h.Messages.Publish(pubsub.Channel, channel, text)
}

// eventsLag says that writes should wait, since loops do not keep up with what they publish.
func (h *Host) eventsLag() bool { return h.events.Load() != 0 && h.Messages.IsFull() }

// publishMisses publishes that a read has not found keys.
func (h *Host) publishMisses(keys []keyspace.Key) {
	for _, k := range keys {
		h.Happened(k.DB, k.Key, keyspace.Missed)
	}
}

// addLookups notes which keys a worker's read has looked up.
func (l *Loop) addLookups(w *resp.Writer) {
	l.countLookups(w.TakeLookups())
	for _, m := range w.TakeMissed() {
		l.host.Happened(m.DB, m.Key, keyspace.Missed)
	}
}
