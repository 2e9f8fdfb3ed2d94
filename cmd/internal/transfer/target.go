package transfer

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/lock"
)

// Target is a client for a server, or for the cluster that the server belongs to. It routes commands by slot, and
// retries them after redirections and temporary errors. It is also used to query a source. Its methods are not safe for
// concurrent use unless noted.
type Target struct {
	dialer *Dialer
	// the address given to Connect
	seed         string
	nodes        map[string]*node
	shortTimeout time.Duration // if not 0, refreshSlots asks at most maxQuickAttempts nodes, each with this timeout
	// onReply receives the final reply to each command queued with Send. It is called from several goroutines. refused
	// is empty unless the reply is an error, and unsure reports that an earlier attempt may have been applied too.
	onReply func(key []byte, r reply, refused ServerError, unsure bool)
	running sync.WaitGroup
	changed *sync.Cond // mu
	// connectionLost is set once an established connection has failed.
	connectionLost atomic.Bool

	mu struct {
		lock.Leaf
		slots         []string // the master address of each slot; nil unless the target is a cluster
		retries       []*batch // commands to send again
		retryErr      error    // the reason for the latest retry
		inFlightBytes int      // total size of the batches in flight
		// when a command last got a final reply, or Settle began
		lastProgress time.Time
		err          error // the first fatal error
	}
}

// node is one server of a Target.
type node struct {
	address string
	open    *batch // the batch being filled
	pipes   [pipelinesPerNode]*pipeline
	// round-robin counter for pipes
	next            int
	control         *conn // for synchronous commands
	slotMapFailures int   // consecutive failures to return the slot map
}

const (
	// pipelinesPerNode is the number of connections over which batches are sent to a node.
	pipelinesPerNode = 4
	// retryTimeout is how long commands are retried without progress.
	retryTimeout = 30 * time.Second
	retryDelay   = 50 * time.Millisecond
	// maxInFlightBytes limits the batches in flight, and maxRetryBytes the commands that wait for a retry.
	maxInFlightBytes = 64 << 20
	maxRetryBytes    = 1 << 20
	maxQuickAttempts = 2
)

// Connect connects to the server at address and reads its slot map. If only the slot map cannot be read, it returns
// both a Target, which the caller must close, and an error.
func Connect(d *Dialer, address string) (*Target, error) {
	t := &Target{dialer: d, seed: address, nodes: map[string]*node{}}
	t.changed = sync.NewCond(&t.mu)
	c, err := d.dial(address)
	if err != nil {
		return nil, err
	}
	t.nodes[address] = &node{address: address, control: c}
	return t, t.refreshSlots()
}

// refreshSlots reads the slot map from the first node that returns it. Nodes that failed recently are asked last.
func (t *Target) refreshSlots() error {
	var last error
	for i, n := range slices.SortedFunc(maps.Values(t.nodes), func(a, b *node) int { return a.slotMapFailures - b.slotMapFailures }) {
		if t.shortTimeout > 0 {
			if i == maxQuickAttempts {
				break
			}
			t.setDeadline(time.Now().Add(t.shortTimeout))
		}
		r, err := t.callNode(n, 0, []byte("CLUSTER"), []byte("SLOTS"))
		var refused ServerError
		if errors.As(err, &refused) && lacksClusterMode(refused) {
			return nil // not a cluster; other errors, such as NOPERM, leave that open
		}
		if err != nil {
			n.slotMapFailures++
			last = err
			continue
		}
		n.slotMapFailures = 0
		slots := make([]string, keyspace.SlotCount)
		for _, part := range r.list {
			if len(part.list) < 3 || len(part.list[2].list) < 2 {
				return errBadReply
			}
			host, port := string(part.list[2].list[0].text), part.list[2].list[1].n
			if host == "" || host == "?" {
				host, _, _ = net.SplitHostPort(n.address)
			}
			for s := max(part.list[0].n, 0); s <= part.list[1].n && s < keyspace.SlotCount; s++ {
				slots[s] = net.JoinHostPort(host, strconv.FormatInt(port, 10))
			}
		}
		t.mu.Lock()
		t.mu.slots = slots
		t.mu.Unlock()
		return nil
	}
	return last
}

// lacksClusterMode reports whether an error reply to CLUSTER SLOTS comes from a standalone server.
func lacksClusterMode(refused ServerError) bool {
	phrases := []string{"cluster support disabled", "Cluster mode is not enabled", "unknown command"}
	return slices.ContainsFunc(phrases, func(p string) bool { return strings.Contains(string(refused), p) })
}

// masters returns the nodes that own slots, or the only node of a standalone target.
func (t *Target) masters() (list []*node) {
	for _, address := range t.masterAddresses() {
		list = append(list, t.nodeAt(address))
	}
	return list
}

// masterAddresses returns the addresses of the masters. It is safe for concurrent use.
func (t *Target) masterAddresses() (list []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.slots == nil {
		return []string{t.seed}
	}
	seen := map[string]bool{"": true}
	for _, address := range t.mu.slots {
		if !seen[address] {
			seen[address] = true
			list = append(list, address)
		}
	}
	return list
}

// addressOf returns the address of a slot's last known owner, or the seed address. It is safe for concurrent use.
func (t *Target) addressOf(slot uint16) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.slots != nil && t.mu.slots[slot] != "" {
		return t.mu.slots[slot]
	}
	return t.seed
}

// slots returns a copy of the slot map, which holds the master address of each slot.
func (t *Target) slots() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.mu.slots)
}

// isCluster reports whether the server runs in cluster mode.
func (t *Target) isCluster() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.slots != nil
}

// nodeAt returns the node with the given address, adding it if it is new.
func (t *Target) nodeAt(address string) *node {
	n := t.nodes[address]
	if n == nil {
		n = &node{address: address}
		t.nodes[address] = n
	}
	return n
}

// nodeOf returns the last known owner of a key's slot, or the seed node.
func (t *Target) nodeOf(key []byte) *node {
	t.mu.Lock()
	address := t.seed
	if t.mu.slots != nil {
		if of := t.mu.slots[keyspace.Slot(key)]; of != "" {
			address = of
		}
	}
	t.mu.Unlock()
	return t.nodeAt(address)
}

// Send queues a command whose key is args[1]. Queued commands run in any order, and are complete when Settle returns.
// Their replies go to t.onReply.
func (t *Target) Send(db int, args ...[]byte) error {
	n := t.nodeOf(args[1])
	if n.open != nil && n.open.db != db {
		t.sendBatch(n)
	}
	if n.open == nil {
		n.open = &batch{db: db, bytes: make([]byte, 0, maxBatchBytes+maxBatchBytes/4)}
	}
	n.open.add(args...)
	if !n.open.full() {
		return nil
	}
	t.sendBatch(n)
	return t.waitForRoom()
}

// sendBatch passes a node's open batch, if any, to one of its pipelines, which it reconnects if necessary. If the node
// is unreachable, it schedules the commands for a retry.
func (t *Target) sendBatch(n *node) {
	b := n.open
	if b == nil {
		return
	}
	n.open = nil
	t.mu.Lock()
	t.mu.inFlightBytes += len(b.bytes)
	t.mu.Unlock()
	at := n.next % pipelinesPerNode
	n.next++
	if p := n.pipes[at]; p != nil && p.isBroken() {
		close(p.queue)
		n.pipes[at] = nil
	}
	if n.pipes[at] == nil {
		c, err := t.dialer.dial(n.address)
		if err != nil {
			for i := range b.calls {
				t.scheduleRetry(b, i, false, err)
			}
			t.finishBatch(b)
			return
		}
		n.pipes[at] = t.newPipeline(c)
	}
	n.pipes[at].queue <- b
}

// waitForRoom blocks while more than maxInFlightBytes are in flight, and calls Settle if too many commands wait for a
// retry. It returns the Target's fatal error, if any.
func (t *Target) waitForRoom() error {
	t.mu.Lock()
	for t.mu.inFlightBytes > maxInFlightBytes && t.mu.err == nil {
		t.changed.Wait()
	}
	back := 0
	for _, b := range t.mu.retries {
		back += len(b.bytes)
	}
	err := t.mu.err
	t.mu.Unlock()
	if err == nil && back > maxRetryBytes {
		return t.Settle()
	}
	return err
}

// Settle sends all queued commands and waits until each has a final reply. It fails if retries make no progress for
// retryTimeout.
func (t *Target) Settle() error {
	t.mu.Lock()
	t.mu.lastProgress = time.Now()
	t.mu.Unlock()
	for {
		for _, n := range t.nodes {
			t.sendBatch(n)
		}
		t.mu.Lock()
		for t.mu.inFlightBytes > 0 && t.mu.err == nil {
			t.changed.Wait()
		}
		back, err, trouble, since := t.mu.retries, t.mu.err, t.mu.retryErr, t.mu.lastProgress
		t.mu.retries = nil
		t.mu.Unlock()
		switch {
		case err != nil || len(back) == 0:
			return err
		case time.Since(since) > retryTimeout:
			return fmt.Errorf("no progress for %s: %w", retryTimeout, trouble)
		}
		time.Sleep(retryDelay)
		_ = t.refreshSlots() // MOVED replies correct a stale map
		for _, b := range back {
			t.resend(b)
		}
	}
}

// resend queues the commands of a batch for the nodes that now own their keys.
func (t *Target) resend(b *batch) {
	for i := range b.calls {
		n := t.nodeOf(b.key(i))
		if n.open != nil && (n.open.db != b.db || n.open.full()) {
			t.sendBatch(n)
		}
		if n.open == nil {
			n.open = &batch{db: b.db}
		}
		n.open.appendFrom(b, i, false)
	}
}

// scheduleRetry schedules command i of a batch to be sent again. unsure marks it as possibly applied.
func (t *Target) scheduleRetry(b *batch, i int, unsure bool, why error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.retryErr = why
	var to *batch
	if last := len(t.mu.retries) - 1; last >= 0 && t.mu.retries[last].db == b.db {
		to = t.mu.retries[last]
	} else {
		to = &batch{db: b.db}
		t.mu.retries = append(t.mu.retries, to)
	}
	to.appendFrom(b, i, unsure)
}

// finishBatch records that a batch is no longer in flight.
func (t *Target) finishBatch(b *batch) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.inFlightBytes -= len(b.bytes)
	if b.answered {
		t.mu.lastProgress = time.Now()
	}
	t.changed.Signal()
}

// fail records a fatal error, which Send and Settle then return. The first error wins.
func (t *Target) fail(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.err == nil {
		t.mu.err = err
	}
	t.changed.Signal()
}

// errorClass tells how to react to an error reply.
type errorClass int

const (
	classPermanent     errorClass = iota // do not retry
	classTemporary                       // the command was not applied and can be retried
	classMoved                           // retry on the node that now owns the key
	classIndeterminate                   // the command may have been applied
)

// classifyError returns the class of an error reply. Unknown error codes are permanent.
func classifyError(refused ServerError) errorClass {
	switch refused.code() {
	case "MOVED":
		return classMoved
	case "TRYAGAIN", "CLUSTERDOWN", "LOADING", "MASTERDOWN", "ASK", "BUSY", "READONLY":
		return classTemporary
	case "INDETERMINATE":
		return classIndeterminate
	}
	return classPermanent
}

// handleReply passes a final reply to t.onReply, or schedules the command for a retry.
func (t *Target) handleReply(b *batch, i int, r reply, refused ServerError) {
	if refused != "" {
		if class := classifyError(refused); class != classPermanent {
			if class == classMoved {
				t.applyMoved(refused)
			}
			t.scheduleRetry(b, i, class == classIndeterminate, refused)
			return
		}
	}
	b.answered = true
	t.onReply(b.key(i), r, refused, b.calls[i].mayBeDone)
}

// applyMoved updates the slot map from a "MOVED slot address" reply.
func (t *Target) applyMoved(refused ServerError) {
	words := strings.Fields(string(refused))
	if len(words) != 3 {
		return
	}
	slot, err := strconv.Atoi(words[1])
	if err != nil || slot < 0 || slot >= keyspace.SlotCount {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.slots != nil {
		t.mu.slots[slot] = words[2]
	}
}

// callNode runs a command on one node, without retries.
func (t *Target) callNode(n *node, db int, args ...[]byte) (r reply, err error) {
	err = t.withControlConn(n, db, func(c *conn) error {
		r, err = c.call(args...)
		return err
	})
	return r, err
}

// withControlConn calls do with the node's control connection, after selecting db. Any error other than an error reply
// closes the connection; the next call dials again.
func (t *Target) withControlConn(n *node, db int, do func(c *conn) error) (err error) {
	if n.control == nil {
		if n.control, err = t.dialer.dial(n.address); err != nil {
			n.control = nil
			return err
		}
	}
	if err = n.control.selectDB(db); err == nil {
		err = do(n.control)
	}
	var refused ServerError
	if err != nil && !errors.As(err, &refused) {
		_ = n.control.Close()
		n.control = nil
		t.connectionLost.Store(true)
	}
	return err
}

// setDeadline sets the deadline for the control connections and for all new connections. A later call may extend it.
func (t *Target) setDeadline(end time.Time) {
	d := *t.dialer
	d.deadline, t.dialer = end, &d
	for _, n := range t.nodes {
		if n.control != nil {
			n.control.deadline = end
		}
	}
}

// AskAll runs commands on one key as a transaction, and retries after temporary errors. A retry may repeat commands
// that were already applied, so it ignores the error replies for which done returns true.
func (t *Target) AskAll(db int, key []byte, calls [][][]byte, done func(ServerError) bool) error {
	again := func(ServerError) bool { return false }
	for end := time.Now().Add(retryTimeout); ; time.Sleep(retryDelay) {
		err := t.withControlConn(t.nodeOf(key), db, func(c *conn) error { return c.callTransaction(calls, again) })
		if err == nil {
			return nil
		}
		var refused ServerError
		if errors.As(err, &refused) && classifyError(refused) == classPermanent {
			return err
		}
		if time.Now().After(end) {
			return fmt.Errorf("no progress for %s: %w", retryTimeout, err)
		}
		if again = done; refused != "" && classifyError(refused) == classMoved {
			t.applyMoved(refused)
		} else {
			_ = t.refreshSlots()
		}
	}
}

// errOutcomeUnknown is wrapped by errors about commands that may or may not have been applied.
var errOutcomeUnknown = errors.New("the command may or may not have been applied")

// Ask runs a command synchronously on the node that owns its key, args[1], and retries after temporary errors. A
// command whose outcome is unknown is retried only if idempotent is set; repeated reports that this happened.
func (t *Target) Ask(db int, idempotent bool, args ...[]byte) (r reply, repeated bool, err error) {
	for end := time.Now().Add(retryTimeout); ; time.Sleep(retryDelay) {
		n := t.nodeOf(args[1])
		r, err = t.callNode(n, db, args...)
		var refused ServerError
		class := classIndeterminate
		switch {
		case err == nil:
			return r, repeated, nil
		case errors.As(err, &refused):
			class = classifyError(refused)
		case errors.Is(err, errUnreachable):
			class = classTemporary
		}
		switch {
		case class == classPermanent:
			return r, repeated, err
		case class == classIndeterminate && !idempotent:
			return r, repeated, fmt.Errorf("%w: %w", errOutcomeUnknown, err)
		case time.Now().After(end):
			return r, repeated, fmt.Errorf("no progress for %s: %w", retryTimeout, err)
		case class == classMoved:
			t.applyMoved(refused)
		default:
			_ = t.refreshSlots()
		}
		repeated = repeated || class == classIndeterminate
	}
}

// pruneNodes forgets the nodes that own no slots. No commands may be in flight to them.
func (t *Target) pruneNodes() {
	masters := t.masters()
	maps.DeleteFunc(t.nodes, func(_ string, n *node) bool {
		other := !slices.Contains(masters, n)
		if other && n.control != nil {
			_ = n.control.Close()
		}
		return other
	})
}

// Close closes all connections. Commands that were not settled may or may not be applied.
func (t *Target) Close() {
	for _, n := range t.nodes {
		for _, p := range n.pipes {
			if p != nil {
				_ = p.conn.Close()
				close(p.queue)
			}
		}
		if n.control != nil {
			_ = n.control.Close()
		}
	}
	t.running.Wait()
}
