package redelivery

import (
	"errors"
	"fmt"
	"math"
	"os"
	"runtime/debug"
	"sync/atomic"

	"github.com/larder-db/larder/internal/sys/nonblock"
)

// A Trail has the states of a node's latest tickets, in a mapped file that is never synced (TrailFile). A change is a store to memory,
// and outlives the process in the page cache. After a reboot the file may be outdated, and is cleared.
//
// The file consists of 8-byte words in the machine's byte order. The first is a hash of trailFormat and the page cache's ID, and the
// second is the number of the latest ticket. Ticket n has word 2 + n % trailSlots, with the value n<<stateBits | state, until a
// later ticket takes it. A condition for each of those words follows, and then a nonblock.Receipt for each event loop. A condition is 0,
// except while the ticket's reply is being sent. It is then sender<<32 | bytes, and the state is unknown if that receipt has those bytes.
//
// A ticket may lack a word. But one that has the state stateUnsent, and no condition that is met, has certainly not been sent.

const (
	trailFormat = "larder tickets 2 "
	trailSlots  = 1<<16 - 2
	maxSenders  = 256 // with receipts

	firstCondition = 2 + trailSlots
	firstReceipt   = 2 * firstCondition

	// TrailWords is the length of a trail.
	TrailWords = firstReceipt + maxSenders*nonblock.ReceiptWords
	trailBytes = 8 * TrailWords
	stateBits  = 2
)

// ticketState is the progress of a ticket's reply. Its values are stored.
type ticketState uint64

const (
	stateUnknown ticketState = iota // or the word is free
	stateUnsent
	stateSent
	stateDelivered
)

// Trail belongs to an Outbox, whose lock guards it. A nil trail records nothing.
type Trail struct {
	words     []atomic.Uint64 // nil after a fault
	mapped    []byte          // the memory of words, if that is a file's
	path      string
	savedPath string // where close moves the file, or ""
	failed    func(error)
}

// NewTrail returns a trail in TrailWords words that are zero, or were those of an earlier trail.
func NewTrail(words []atomic.Uint64) *Trail { return &Trail{words: words} }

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

func (t *Trail) condition(number uint64) *atomic.Uint64 {
	return &t.words[firstCondition+number%trailSlots]
}

func (t *Trail) receipt(sender uint64) *nonblock.Receipt {
	return nonblock.ReceiptIn((*[nonblock.ReceiptWords]atomic.Uint64)(t.words[firstReceipt+sender%maxSenders*nonblock.ReceiptWords:]))
}

// each visits the recorded tickets. It first decides their conditions, so that the receipts can be reused.
func (t *Trail) each(visit func(number uint64, state ticketState)) {
	t.access(func() {
		for slot := range uint64(trailSlots) {
			w := t.word(slot).Load()
			number, state := w>>stateBits, ticketState(w%(1<<stateBits))
			if c := t.condition(slot).Load(); c != 0 {
				if state == stateUnsent && t.receipt(c>>32).Bytes() >= c&math.MaxUint32 {
					state = stateUnknown
				}
				t.set(slot, number, state)
			}
			if state != stateUnknown {
				visit(number, state)
			}
		}
	})
}

// set stores a ticket's word, and only then clears its condition.
func (t *Trail) set(slot, number uint64, state ticketState) {
	t.word(slot).Store(number<<stateBits | uint64(state))
	if c := t.condition(slot); c.Load() != 0 {
		c.Store(0)
	}
}

// resetReceipt returns the empty receipt of a sender, or nil.
func (t *Trail) resetReceipt(sender int) (r *nonblock.Receipt) {
	if sender < maxSenders {
		t.access(func() {
			t.receipt(uint64(sender)).Reset()
			r = t.receipt(uint64(sender))
		})
	}
	return r
}

// setCondition gives a ticket a condition, if it has a word. bytes is positive.
func (t *Trail) setCondition(number uint64, sender int, bytes uint64) {
	t.access(func() {
		if t.word(number).Load()>>stateBits == number {
			t.condition(number).Store(uint64(sender)<<32 | min(bytes, math.MaxUint32))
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
		if t.word(number).Load()>>stateBits == number {
			t.set(number, number, state)
		}
	})
}
