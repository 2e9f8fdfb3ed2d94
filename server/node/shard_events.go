package node

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/lock"
)

// events attaches the node's keyspace event listener and key observers to every open shard.
type events struct {
	mu struct {
		lock.Leaf
		classes keyspace.Class
		to      keyspace.Listener
		shards  map[*Shard]func() // all open shards, each with the function that removes its listener, or nil

		observer func(sh *Shard) keyspace.Observer // creates a shard's observer; may be nil
		// the functions that remove the observers
		observed map[*Shard]func()
	}
}

// TellEvents makes l the only listener for keyspace events of the given classes. If classes is 0, the listener is
// removed. Only shards that this node leads emit events, and the replay at startup emits none.
func (n *Node) TellEvents(classes keyspace.Class, l keyspace.Listener) {
	x := &n.events
	x.mu.Lock()
	defer x.mu.Unlock()
	x.mu.classes, x.mu.to = classes, l
	for sh := range x.mu.shards {
		x.listenLocked(sh)
	}
}

// ObserveShards calls observer for each current and future shard, and notifies the result of changes to that shard's
// keys, on followers too. It replaces the previous observers; nil removes them.
func (n *Node) ObserveShards(observer func(sh *Shard) keyspace.Observer) {
	x := &n.events
	x.mu.Lock()
	defer x.mu.Unlock()
	x.mu.observer = observer
	for sh := range x.mu.shards {
		x.observeLocked(sh)
	}
}

// observeLocked replaces the shard's observer with one from the current factory.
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

// addShard attaches the listener and an observer to a newly opened shard.
func (x *events) addShard(sh *Shard) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.mu.shards == nil {
		x.mu.shards = map[*Shard]func(){}
	}
	x.mu.shards[sh] = nil
	x.listenLocked(sh)
	x.observeLocked(sh)
}

// removeShard forgets a shard that is about to close.
func (x *events) removeShard(sh *Shard) {
	x.mu.Lock()
	defer x.mu.Unlock()
	delete(x.mu.shards, sh)
	delete(x.mu.observed, sh)
}

// listenLocked replaces the shard's listener with the current one.
func (x *events) listenLocked(sh *Shard) {
	if stop := x.mu.shards[sh]; stop != nil {
		stop()
	}
	x.mu.shards[sh] = nil
	if x.mu.classes != 0 {
		x.mu.shards[sh] = sh.Engine.Keys().Listen(x.mu.classes, leaderEvents{sh, x.mu.to})
	}
}

// leaderEvents forwards a shard's keyspace events only while this node leads the shard.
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

// SubkeysChanged implements keyspace.Listener.
func (l leaderEvents) SubkeysChanged(db int, key []byte, e keyspace.Event, subkeys [][]byte) {
	if l.shard.Group.CanRead() {
		l.to.SubkeysChanged(db, key, e, subkeys)
	}
}
