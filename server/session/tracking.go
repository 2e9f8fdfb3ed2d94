package session

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/node"
)

// Clients that keep values themselves are told when these change (CLIENT TRACKING). A client's keys are noted before it reads them, on
// the node that it is connected to, even if another one answers. Apply reports each changed key there, on leaders and followers alike.
// A client's notification follows the replies to its earlier commands. So it never keeps a value after the message that ends it, and
// nothing has to be sent between nodes.
//
// The keys are in stripes, each with a lock of its own, since Apply and all loops come here. Clients to notify are put into the box of
// their loop.

// Tracking records which clients cache which keys.
type Tracking struct {
	host  *Host
	count atomic.Int64 // of clients that track
	keys  atomic.Int64 // in the stripes
	items atomic.Int64 // clients of these keys

	broadcast atomic.Pointer[prefixes] // nil: nobody has asked for any
	stripes   [trackingStripes]struct {
		lock.Leaf
		keys map[string][]trackingClient
	}
	changeTimes changeTimes

	boxes []trackingBox   // by loop
	alone map[uint32]bool // shards without a leader; the first loop's

	echos struct {
		lock.Leaf
		list []repeatedKey
		// Of those for which there was no room: when clients are to be told to forget everything, and by when they would have been told of the last.
		due, last time.Time
	}

	mu struct {
		lock.Mutex[trackingLock]
		count int // as above
	}
}

const trackingStripes = 64

// trackingClient is a client of a loop.
type trackingClient struct {
	id     uint64
	loop   int32
	noLoop bool // it is not told of its own changes
	stays  bool // it may read the key after a change of its own: that does not take the note away
}

// prefixes are the prefixes that clients have subscribed to, with those clients. They are replaced, never changed.
type prefixes struct {
	clients map[string][]trackingClient
	lengths []int
}

// trackingBox is what a loop has to tell.
type trackingBox struct {
	lock.Leaf
	list []invalidation
}

// invalidation says that what clients keep is no longer so.
type invalidation struct {
	id     uint64 // of the client; 0: all
	key    string
	prefix string // where it is by prefix
	broad  bool   // it is by prefix
}

func newTracking(h *Host, loops int) *Tracking {
	t := &Tracking{host: h, boxes: make([]trackingBox, loops)}
	for i := range t.stripes {
		t.stripes[i].keys = map[string][]trackingClient{}
	}
	return t
}

// Figures are how many clients track, how many keys and clients of keys there are, and how many prefixes.
func (t *Tracking) Figures() (clients, keys, items, broad int64) {
	if p := t.broadcast.Load(); p != nil {
		broad = int64(len(p.clients))
	}
	return t.count.Load(), t.keys.Load(), t.items.Load(), broad
}

// join counts a client that begins to track. From then on, every change of a key is told.
func (t *Tracking) join() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.count++; t.mu.count == 1 {
		t.host.Node.ObserveShards(func(sh *node.Shard) keyspace.Observer { return &shardTracker{tracking: t, shard: sh} })
	}
	t.count.Store(int64(t.mu.count))
}

// leave counts it out. Its keys stay until they change, or nobody tracks any more.
func (t *Tracking) leave() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.count--; t.mu.count == 0 {
		t.host.Node.ObserveShards(nil)
		t.clear()
	}
	t.count.Store(int64(t.mu.count))
}

func (t *Tracking) clear() {
	for i := range t.stripes {
		s := &t.stripes[i]
		s.Lock()
		for _, list := range s.keys {
			t.items.Add(-int64(len(list)))
		}
		t.keys.Add(-int64(len(s.keys)))
		clear(s.keys)
		s.Unlock()
	}
}

// stripe is where a key stands.
func (t *Tracking) stripe(key []byte) int {
	h := uint32(2166136261)
	for _, c := range key {
		h = (h ^ uint32(c)) * 16777619
	}
	return int(h % trackingStripes)
}

// note has a client told of the next change of a key. Beyond the bound, another key is given up, as if it had changed.
func (t *Tracking) note(key []byte, c trackingClient) {
	most := t.host.Config.Load().TrackingTableMaxKeys
	s := &t.stripes[t.stripe(key)]
	s.Lock()
	list, known := s.keys[string(key)]
	if i := slices.IndexFunc(list, func(x trackingClient) bool { return x.id == c.id }); i >= 0 {
		c.stays = c.stays || list[i].stays
		list[i] = c
		s.Unlock()
		return
	}
	var given []invalidation
	var loops []int32
	give := func(key string, to []trackingClient) {
		for _, c := range to {
			given, loops = append(given, invalidation{id: c.id, key: key}), append(loops, c.loop)
		}
	}
	if int64(len(list)) > 2*t.count.Load()+16 { // most of them have gone
		give(string(key), list)
		t.items.Add(-int64(len(list)))
		list = nil
	}
	s.keys[string(key)] = append(list, c)
	t.items.Add(1)
	if !known {
		t.keys.Add(1)
	}
	if !known && most > 0 {
		n := 0
		for other, to := range s.keys {
			if t.keys.Load() <= most || n == mostGiven {
				break
			}
			if other != string(key) {
				t.removeLocked(s.keys, other, to)
				give(other, to)
				n++
			}
		}
	}
	s.Unlock()
	for i, x := range given {
		t.enqueue(int(loops[i]), x)
	}
}

// mostGiven is how many keys are given up for a new one, after the bound has been lowered.
const mostGiven = 10

func (t *Tracking) removeLocked(keys map[string][]trackingClient, key string, list []trackingClient) {
	delete(keys, key)
	t.keys.Add(-1)
	t.items.Add(-int64(len(list)))
}

// changed invalidates a key that a client has changed. by is the client's number; 0: it is not connected here.
func (t *Tracking) changed(key []byte, by uint64) (told bool) {
	t.changeTimes.record(key)
	s := &t.stripes[t.stripe(key)]
	s.Lock()
	list, known := s.keys[string(key)]
	if known {
		t.removeLocked(s.keys, string(key), list)
	}
	if i := slices.IndexFunc(list, func(x trackingClient) bool { return x.id == by && x.noLoop && x.stays }); i >= 0 {
		s.keys[string(key)] = []trackingClient{list[i]}
		t.keys.Add(1)
		t.items.Add(1)
	}
	s.Unlock()
	for _, c := range list {
		if !c.noLoop || c.id != by {
			t.enqueue(int(c.loop), invalidation{id: c.id, key: string(key)})
		}
	}
	told = len(list) > 0
	p := t.broadcast.Load()
	if p == nil {
		return told
	}
	for _, n := range p.lengths {
		if n > len(key) {
			break
		}
		for _, c := range p.clients[string(key[:n])] {
			if !c.noLoop || c.id != by {
				t.enqueue(int(c.loop), invalidation{id: c.id, key: string(key), prefix: string(key[:n]), broad: true})
				told = true
			}
		}
	}
	return told
}

// A follower may have applied a change before the leader has. A client of the follower that is told, and asks again at once, may then be
// answered by the leader with what was before. So what a follower has told it tells once more.

const (
	toldAgain = time.Second
	mostEchos = 1 << 16 // beyond, all clients are told to forget everything
)

// repeatedKey is a key whose invalidation is sent a second time.
type repeatedKey struct {
	key string
	at  time.Time
}

// repeatLater schedules the second invalidation of a key.
func (t *Tracking) repeatLater(key []byte) {
	t.echos.Lock()
	defer t.echos.Unlock()
	at := time.Now().Add(toldAgain)
	if len(t.echos.list) < mostEchos {
		t.echos.list = append(t.echos.list, repeatedKey{string(key), at})
		return
	}
	if t.echos.last = at; t.echos.due.IsZero() {
		t.echos.due = at
	}
}

// sendRepeats sends the second invalidations that are due.
func (t *Tracking) sendRepeats(now time.Time) {
	t.echos.Lock()
	n := 0
	for n < len(t.echos.list) && now.After(t.echos.list[n].at) {
		n++
	}
	due, lost := t.echos.list[:n], !t.echos.due.IsZero() && now.After(t.echos.due)
	if t.echos.list = t.echos.list[n:]; lost {
		if t.echos.due = t.echos.last; !now.Before(t.echos.last) {
			t.echos.due = time.Time{}
		}
	}
	t.echos.Unlock()
	if lost {
		t.forgetAll()
		return
	}
	for _, e := range due {
		t.changed([]byte(e.key), 0)
	}
}

// forgetAll tells all clients that nothing which they keep is to be trusted.
func (t *Tracking) forgetAll() {
	t.clear()
	for loop := range t.boxes {
		t.enqueue(loop, invalidation{})
	}
}

// checkLeaders invalidates all keys of all clients when a shard has lost its leader, because this node may miss changes from then on.
func (t *Tracking) checkLeaders() {
	if t.count.Load() == 0 {
		return
	}
	t.sendRepeats(time.Now())
	lost := false
	for _, sh := range t.host.Node.Local() {
		_, leader := sh.Group.Leader()
		if alone := leader == ""; alone != t.alone[sh.ID] {
			if t.alone == nil {
				t.alone = map[uint32]bool{}
			}
			t.alone[sh.ID], lost = alone, lost || alone
		}
	}
	if lost {
		t.forgetAll()
	}
}

// mostUntold bounds what a loop has to tell. Beyond, its clients are told to forget everything.
const mostUntold = 1 << 16

// enqueue puts an invalidation into a loop's box.
func (t *Tracking) enqueue(loop int, x invalidation) {
	b := &t.boxes[loop]
	b.Lock()
	if n := len(b.list); n > 0 && x.id == 0 && b.list[n-1].id == 0 {
		b.Unlock()
		return // once is enough
	}
	first := len(b.list) == 0
	if len(b.list) == mostUntold {
		b.list, x = nil, invalidation{}
	}
	b.list = append(b.list, x)
	b.Unlock()
	if first {
		l := t.host.loops[loop]
		l.transport.Post(l.invalidate)
	}
}

// change replaces the prefixes.
func (t *Tracking) change(edit func(clients map[string][]trackingClient)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	clients := map[string][]trackingClient{}
	if old := t.broadcast.Load(); old != nil {
		for prefix, list := range old.clients {
			clients[prefix] = slices.Clone(list)
		}
	}
	edit(clients)
	if len(clients) == 0 {
		t.broadcast.Store(nil)
		return
	}
	p := &prefixes{clients: clients}
	for prefix := range clients {
		if !slices.Contains(p.lengths, len(prefix)) {
			p.lengths = append(p.lengths, len(prefix))
		}
	}
	slices.Sort(p.lengths)
	t.broadcast.Store(p)
}

// shardTracker is told of the changes of a shard's keys. Only Apply's goroutine comes here.
type shardTracker struct {
	tracking *Tracking
	shard    *node.Shard
}

// Touched implements keyspace.Observer.
func (x *shardTracker) Touched(_ int, key []byte) {
	if x.tracking.changed(key, x.shard.Writer.Load()) && !x.shard.Leads() {
		x.tracking.repeatLater(key)
	}
}

// Reaped implements keyspace.Observer.
func (x *shardTracker) Reaped(_ int, key []byte) { x.tracking.changed(key, 0) }

// Flushing implements keyspace.Observer.
func (x *shardTracker) Flushing(int, keyspace.Look) { x.tracking.forgetAll() }

// Swapping implements keyspace.Observer.
func (x *shardTracker) Swapping(int, int, keyspace.Look) { x.tracking.forgetAll() }

// Replaced implements keyspace.ReplacementObserver.
func (x *shardTracker) Replaced() { x.tracking.forgetAll() }

// take empties a loop's box.
func (b *trackingBox) take() (list []invalidation) {
	b.Lock()
	defer b.Unlock()
	list, b.list = b.list, nil
	return list
}

// sendInvalidations sends the invalidations in the loop's box to its clients. Keys by prefix go together, in one message for each client and prefix.
func (l *Loop) sendInvalidations() {
	list := l.host.Tracking.boxes[l.id].take()
	type group struct {
		id     uint64
		prefix string
	}
	broad, seen := map[group][]string{}, map[invalidation]bool{}
	var order []group
	for i := range list {
		x := &list[i]
		switch {
		case x.id == 0:
			for _, s := range l.sessions {
				if s.tracks != nil {
					s.sendInvalidation(nil)
				}
			}
		case x.broad:
			g := group{x.id, x.prefix}
			if len(broad[g]) == 0 {
				order = append(order, g)
			}
			if !seen[*x] {
				broad[g], seen[*x] = append(broad[g], x.key), true
			}
		default:
			if s := l.sessions[x.id]; s != nil && s.tracks != nil {
				s.sendInvalidation([]string{x.key})
			}
		}
	}
	for _, g := range order {
		if s := l.sessions[g.id]; s != nil && s.tracks != nil {
			if keys := s.mayKnow(broad[g]); len(keys) > 0 {
				s.sendInvalidation(keys)
			}
		}
	}
}

// mayKnow are those keys of a list that the client's user may do something with. The list is changed.
func (s *session) mayKnow(keys []string) []string {
	u := s.account.User()
	if u.Rights.Unlimited {
		return keys
	}
	return slices.DeleteFunc(keys, func(key string) bool { return !u.Rights.MayKnow([]byte(key)) })
}

// overlaps says whether one of two prefixes begins with the other.
func overlaps(a, b string) bool { return strings.HasPrefix(a, b) || strings.HasPrefix(b, a) }

// overlapping finds a prefix among others that one overlaps.
func overlapping(prefix string, others []string) (other string, found bool) {
	if i := slices.IndexFunc(others, func(o string) bool { return overlaps(prefix, o) }); i >= 0 {
		return others[i], true
	}
	return "", false
}
