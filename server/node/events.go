package node

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/lock"
)

// events passes the events of keys to a listener, for shards that this node leads.
type events struct {
	mu struct {
		lock.Leaf
		classes keyspace.Class
		to      keyspace.Listener
		shards  map[*Shard]func() // ends being told; nil: nobody is

		observer func(sh *Shard) keyspace.Observer // nil: none
		observed map[*Shard]func()
	}
}

// TellEvents makes l the only listener for events of the given classes; without classes there is none. Followers and the replay at a
// start cause no events.
func (n *Node) TellEvents(classes keyspace.Class, l keyspace.Listener) {
	x := &n.events
	x.mu.Lock()
	defer x.mu.Unlock()
	x.mu.classes, x.mu.to = classes, l
	for sh := range x.mu.shards {
		x.listenLocked(sh)
	}
}

// ObserveShards has an observer of its own told of the changes of each shard's keys, on followers too; nil: nobody.
func (n *Node) ObserveShards(observer func(sh *Shard) keyspace.Observer) {
	x := &n.events
	x.mu.Lock()
	defer x.mu.Unlock()
	x.mu.observer = observer
	for sh := range x.mu.shards {
		x.observeLocked(sh)
	}
}

func (x *events) observeLocked(sh *Shard) {
	if stop := x.mu.observed[sh]; stop != nil {
		stop()
		delete(x.mu.observed, sh)
	}
	if x.mu.observer != nil {
		if x.mu.observed == nil {
			x.mu.observed = map[*Shard]func(){}
		}
		x.mu.observed[sh] = sh.Engine.Keys().Observe(x.mu.observer(sh))
	}
}

// begin has a shard tell its events.
func (x *events) begin(sh *Shard) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.mu.shards == nil {
		x.mu.shards = map[*Shard]func(){}
	}
	x.mu.shards[sh] = nil
	x.listenLocked(sh)
	x.observeLocked(sh)
}

// end forgets a shard that is about to close.
func (x *events) end(sh *Shard) {
	x.mu.Lock()
	defer x.mu.Unlock()
	delete(x.mu.shards, sh)
	delete(x.mu.observed, sh)
}

func (x *events) listenLocked(sh *Shard) {
	if stop := x.mu.shards[sh]; stop != nil {
		stop()
	}
	x.mu.shards[sh] = nil
	if x.mu.classes != 0 {
		x.mu.shards[sh] = sh.Engine.Keys().Listen(x.mu.classes, leaderEvents{sh, x.mu.to})
	}
}

// leaderEvents passes on what happens while this node leads.
type leaderEvents struct {
	shard *Shard
	to    keyspace.Listener
}

// Happened implements keyspace.Listener.
func (l leaderEvents) Happened(db int, key []byte, e keyspace.Event) {
	if l.shard.Group.CanRead() {
		l.to.Happened(db, key, e)
	}
}

// SubkeysChanged implements keyspace.SubkeyListener.
func (l leaderEvents) SubkeysChanged(db int, key []byte, e keyspace.Event, subkeys [][]byte) {
	if to, ok := l.to.(keyspace.SubkeyListener); ok && l.shard.Group.CanRead() {
		to.SubkeysChanged(db, key, e, subkeys)
	}
}
