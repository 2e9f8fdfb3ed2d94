package session

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
)

// SetEvents applies a value of notify-keyspace-events.
func (h *Host) SetEvents(asked config.NotifyClass) {
	h.Node.TellEvents(h.events.Configure(asked), &h.events)
}

// Happened implements keyspace.Listener. It publishes an event on the keyspace and keyevent channels.
func (h *Host) Happened(db int, key []byte, e keyspace.Event) { h.events.Happened(db, key, e) }

// SubkeysChanged implements keyspace.Listener. It publishes an event on the subkey channels.
func (h *Host) SubkeysChanged(db int, key []byte, e keyspace.Event, subkeys [][]byte) {
	h.events.SubkeysChanged(db, key, e, subkeys)
}
