package redelivery

import "github.com/larder-db/larder/internal/sys/nonblock"

// A Sender records how far one event loop has sent the replies of pending tickets. It implements transport.SendWatcher, which
// documents its methods. A reply has the number of its ticket, and is unsent at first.
type Sender struct {
	outbox *Outbox
	index  int // of its receipt
}

// NewSender returns the sender for an event loop.
func (o *Outbox) NewSender() *Sender { return &Sender{outbox: o, index: int(o.senders.Add(1) - 1)} }

func (s *Sender) BeginSend() *nonblock.Receipt {
	o := s.outbox
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mu.trail.resetReceipt(s.index)
}

func (s *Sender) MarkSending(number, bytes uint64) {
	o := s.outbox
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.trail.setCondition(number, s.index, bytes)
}

func (s *Sender) MarkUnsent(number uint64)  { s.mark(number, stateUnsent) }
func (s *Sender) MarkInDoubt(number uint64) { s.mark(number, stateUnknown) }
func (s *Sender) MarkSent(number uint64)    { s.mark(number, stateSent) }

// mark changes the state of a ticket. stateSent is final.
func (s *Sender) mark(number uint64, state ticketState) {
	o := s.outbox
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.doubted.remove(number)
	switch state {
	case stateSent:
		o.mu.sending.add(number)
	case stateUnknown:
		o.mu.doubted.add(number)
	}
	o.mu.trail.update(number, state)
}
