package redelivery

import (
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"sync/atomic"
	"unsafe"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"
)

// A Trail has the states of a node's latest tickets, in a mapped file that is never synced. A change is a store to memory, and
// outlives the process in the page cache. After a reboot the file may be outdated, and is cleared.
//
// The file consists of 8-byte words in the machine's byte order. The first is a hash of trailFormat and the page cache's ID, and the
// second is the number of the latest ticket. Ticket n has word 2 + n % trailSlots, with the value n<<stateBits | state, until a
// later ticket takes it.
//
// A ticket may lack a word. But one that has the state stateUnsent has certainly not been sent.

const (
	trailFormat = "larder tickets 1 "
	trailSlots  = 1<<16 - 2
	// TrailWords is the length of a trail.
	TrailWords = 2 + trailSlots
	trailBytes = 8 * TrailWords
	stateBits  = 2
)

// ticketState is the progress of a ticket's reply. Its values are stored.
type ticketState uint64

const (
	stateFree ticketState = iota
	stateUnsent
	stateSent
	stateDelivered
)

// Trail belongs to an Outbox, whose lock guards it. A nil trail records nothing.
type Trail struct {
	words  []atomic.Uint64 // nil after a fault
	mapped []byte          // the memory of words, if that is a file's
	path   string
	failed func(error)
}

// NewTrail returns a trail in TrailWords words that are zero, or were those of an earlier trail.
func NewTrail(words []atomic.Uint64) *Trail { return &Trail{words: words} }

// OpenTrail opens or creates the file of a trail. It keeps the contents only if they were written through the page cache that
// cacheID identifies, and that is not "". failed is called if the file becomes inaccessible, which ends the recording.
func OpenTrail(path, cacheID string, failed func(error)) (_ *Trail, err error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // the mapping stays
	contents := make([]byte, trailBytes)
	header := xxh3.HashString(trailFormat + cacheID)
	if _, err := f.ReadAt(contents, 0); err != nil || cacheID == "" || wordsOf(contents)[0].Load() != header {
		clear(contents)
		if _, err := f.WriteAt(contents, 0); err != nil { // this allocates the blocks, for which a store cannot report an error
			return nil, err
		}
	}
	mapped, err := unix.Mmap(int(f.Fd()), 0, trailBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("mapping %s: %w", path, err)
	}
	t := &Trail{words: wordsOf(mapped), mapped: mapped, path: path, failed: failed}
	t.access(func() { t.words[0].Store(header) })
	return t, nil
}

func wordsOf(b []byte) []atomic.Uint64 {
	return unsafe.Slice((*atomic.Uint64)(unsafe.Pointer(unsafe.SliceData(b))), TrailWords)
}

// access runs a function that uses the words, unless there are none. An I/O error or a full disk causes a fault. The file is
// then removed, because it would call tickets unsent that are sent later.
func (t *Trail) access(use func()) {
	if t == nil || t.words == nil {
		return
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if fault := recover(); fault != nil {
			t.words = nil
			t.failed(errors.Join(fmt.Errorf("accessing %s: %v", t.path, fault), os.Remove(t.path)))
		}
	}()
	use()
}

func (t *Trail) word(number uint64) *atomic.Uint64 { return &t.words[2+number%trailSlots] }

// each visits the recorded tickets.
func (t *Trail) each(visit func(number uint64, state ticketState)) {
	t.access(func() {
		for slot := range uint64(trailSlots) {
			w := t.word(slot).Load()
			if state := ticketState(w % (1 << stateBits)); state != stateFree {
				visit(w>>stateBits, state)
			}
		}
	})
}

// align returns the first number from n on that has the latest ticket's word. Further tickets then replace the oldest ones, and not
// those that a process which crashes again still needs.
func (t *Trail) align(n uint64) uint64 {
	t.access(func() { n += (t.words[1].Load()%trailSlots + trailSlots - n%trailSlots) % trailSlots })
	return n
}

// begin records a new ticket. It returns false instead if its word is that of a pending one.
func (t *Trail) begin(number uint64, pending *ticketSet) (ok bool) {
	ok = true
	t.access(func() {
		w := t.word(number)
		ok = !pending.has(w.Load() >> stateBits)
		if ok {
			w.Store(number<<stateBits | uint64(stateUnsent))
			t.words[1].Store(number)
		}
	})
	return ok
}

// update changes the state of a ticket, if that has a word.
func (t *Trail) update(number uint64, state ticketState) {
	t.access(func() {
		if w := t.word(number); w.Load()>>stateBits == number {
			w.Store(number<<stateBits | uint64(state))
		}
	})
}

func (t *Trail) close() error {
	if t == nil || t.mapped == nil {
		return nil
	}
	return unix.Munmap(t.mapped)
}
