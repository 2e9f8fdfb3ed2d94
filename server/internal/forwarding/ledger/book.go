package ledger

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/calltag"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/internal/limits/spool"
)

// Node is the state that the books of a node share. The zero value is ready for use.
type Node struct {
	host         atomic.Pointer[Host]
	keptBytes    atomic.Int64
	messageBytes atomic.Int64

	readTurns, scriptTurns chan struct{} // limit the captured reads that run at once
}

// Host is the part of the server that serves clients.
type Host struct {
	Spool *spool.Pool // holds large replies
	Hub   Hub
	// NewReadStep, if set, returns the step function of a new task for a captured read.
	NewReadStep func(*command.Command) func()
}

// Serve must be called before a ledger is opened. Until then, books keep no messages.
func (n *Node) Serve(h Host) {
	n.readTurns = make(chan struct{}, maxRunningReads)
	n.scriptTurns = make(chan struct{}, 1) // each may use all of script-max-memory
	n.host.Store(&h)
}

// KeptBytes returns the memory of the kept replies, reads and messages.
func (n *Node) KeptBytes() int64 { return n.keptBytes.Load() + n.messageBytes.Load() }

// Book holds the open ledgers of which a replica is the witness, and the recent messages of its log. All entries of the
// replica pass Apply.
type Book struct {
	node     *Node
	engine   *engine.Engine
	messages messages
	readers  readers

	// Only Apply uses these fields.
	lastIndex uint64 // of the last entry that Apply has seen
	extension calltag.Extension
	shadow    shadow

	hasLedgers atomic.Bool
	mu         struct {
		lock.Leaf
		ledgers map[uint64]*Ledger
		closed  bool
	}
}

// NewBook returns the book of a replica whose Raft group has not started yet.
func (n *Node) NewBook(e *engine.Engine) *Book {
	b := &Book{node: n, engine: e, lastIndex: e.AppliedIndex()}
	b.mu.ledgers = map[uint64]*Ledger{}
	b.messages.node = n
	b.shadow = shadow{book: b, keeper: keeper{node: n}}
	b.readers.ctx, b.readers.stop = context.WithCancel(context.Background())
	return b
}

// Open returns a new ledger for calls to the leader of a term, which must be another replica. It returns nil if the book is
// closed or the ID is in use. onEnd is called on any goroutine when the ledger closes or is lost, and again when a stream
// of the closed ledger has finished reading. It must not block.
func (b *Book) Open(id, term uint64, onEnd func()) *Ledger {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.closed || b.mu.ledgers[id] != nil {
		return nil
	}
	l := newLedger(b.node, id, term)
	l.book, l.onEnd, l.openedAt = b, onEnd, b.engine.AppliedIndex()
	b.mu.ledgers[id] = l
	b.hasLedgers.Store(true)
	return l
}

func (b *Book) find(id uint64) *Ledger {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.ledgers[id]
}

func (b *Book) remove(l *Ledger) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.ledgers[l.ID] == l {
		delete(b.mu.ledgers, l.ID)
		b.hasLedgers.Store(len(b.mu.ledgers) > 0)
	}
}

// Close loses all ledgers, and drops the messages. No entry may be applied afterwards.
func (b *Book) Close() {
	b.mu.Lock()
	b.mu.closed = true
	ledgers := slices.Collect(maps.Values(b.mu.ledgers))
	b.mu.Unlock()
	for _, l := range ledgers {
		l.Lose()
	}
	b.dropMessages()
	b.readers.stop()
	b.readers.Wait()
	b.shadow.keeper.close()
}

// endLedgers ends each ledger for which stateOf does not return Open.
func (b *Book) endLedgers(stateOf func(*Ledger) State) {
	if !b.hasLedgers.Load() {
		return
	}
	var ended []*Ledger
	b.mu.Lock()
	for _, l := range b.mu.ledgers {
		if stateOf(l) != Open {
			ended = append(ended, l)
		}
	}
	b.mu.Unlock()
	for _, l := range ended {
		b.remove(l)
		l.end(stateOf(l))
	}
}

// Apply is engine.Engine.Apply. It keeps the replies that ledgers need, and closes the ledgers that the entry ends.
func (b *Book) Apply(index, term uint64, entry []byte, own *engine.Batch) error {
	if index <= b.lastIndex { // the replica has returned to its checkpoint, and applies the entry again
		return b.engine.Apply(index, term, entry, own)
	}
	applied := b.engine.AppliedIndex()
	b.endLedgers(func(l *Ledger) State {
		switch {
		case applied > max(b.lastIndex, l.openedAt): // a snapshot has replaced entries
			return Lost
		case term > l.Term:
			return Closed
		case term == l.Term && own != nil: // this replica leads after all
			return Lost
		}
		return Open
	})
	b.messages.mu.Lock()
	defer b.messages.mu.Unlock()
	b.messages.beginEntry(term, own != nil)
	var err error
	if own == nil {
		err = b.applyAsWitness(index, term, entry)
	} else {
		err = b.engine.Apply(index, term, entry, own)
	}
	if err == nil {
		b.lastIndex = index
	}
	return err
}

// applyAsWitness applies an entry whose replies no client of this node's batches waits for.
func (b *Book) applyAsWitness(index, term uint64, entry []byte) error {
	host, x := b.node.host.Load(), &b.extension
	var encoded []byte
	if host != nil && (b.hasLedgers.Load() || host.Hub.HasSubscribers()) {
		encoded = engine.ExtensionOf(entry)
	}
	if encoded == nil {
		return b.engine.Apply(index, term, entry, nil)
	}
	defer func() { clear(x.Tags) }() // they refer to the entry
	if x.Decode(encoded) != nil {
		b.endLedgers(func(*Ledger) State { return Lost })
		return b.engine.Apply(index, term, entry, nil)
	}
	defer b.shadow.reset()
	if err := b.engine.Apply(index, term, entry, b.shadow.begin(host, entry, x.Tags)); err != nil {
		return err
	}
	b.shadow.commit(entry)
	if l := b.find(x.EndedLedger); l != nil && l.Term == term { // the leader of an earlier term cannot end it
		b.remove(l)
		l.end(Closed)
	}
	return nil
}
