package mux

import (
	"fmt"
	"math"
	"net"
	"time"

	"github.com/larder-db/larder/internal/link"
	"github.com/larder-db/larder/server/internal/limits/spool"
)

// Options connects a link to its event loop.
type Options struct {
	// Post runs a function on the loop. It may be called from any goroutine, and returns false if the loop has stopped.
	Post func(func()) bool
	// AtTurnEnd runs a function on the loop before that next waits.
	AtTurnEnd func(func())
	// Go starts a goroutine that the owner of the loop waits for.
	Go func(func())
	// Spool holds the input of paused channels beyond maxHeldInHeap.
	Spool *spool.Pool
	// Accept returns the receiver of a channel that the peer has opened. It is nil on the dialer's side.
	Accept func(*Channel) Receiver
	// Closed is called once, when the link has failed or was closed, and before its channels fail.
	Closed func(error)
	// CheckInterval is a quarter of the time without input after which the link fails. It is raised to a second.
	CheckInterval time.Duration
}

const (
	// maxChannels limits the channels of a link. The acceptor closes further ones.
	maxChannels = 1 << 20
	// maxUnwritten is the number of bytes waiting for the socket beyond which channels must take turns.
	maxUnwritten = 256 << 10
)

// Link is one end of a connection that carries channels.
type Link struct {
	opts     Options
	wire     *link.Wire
	input    inputQueue
	channels map[uint32]*Channel
	lastID   uint32
	closed   bool
	peer     *LivenessMonitor
	loans    loans

	decoder    decoder
	spareInput []byte
	heldInHeap int    // bytes of all channels; see heldInput
	scratch    []byte // for reading held input from the spool

	out            []byte // the frames of this iteration
	lastFrame      int    // the offset of the last one, if there are any
	flushScheduled bool
	flushFn        func()     // flush; allocated once
	congested      []*Channel // wait for the socket, in order
}

// Start serves conn, which it closes when the link ends. It must be called on the loop.
func Start(conn net.Conn, opts Options) *Link {
	k := &Link{opts: opts, channels: map[uint32]*Channel{}}
	k.flushFn = k.flush
	k.monitorPeer()
	processInput, resumeCongested := k.processInput, k.resumeCongested
	k.input.notify, k.input.taken = func() { opts.Post(processInput) }, make(chan struct{}, 1)
	k.wire = link.NewWire(conn, link.WireOptions{
		Receive: k.input.add, Failed: k.input.end, Written: func() { opts.Post(resumeCongested) },
		Heartbeat: appendHeader(nil, header{kind: framePing}), CheckInterval: opts.CheckInterval, Go: opts.Go,
	})
	k.input.done = k.wire.Done()
	k.announceLoanBudget()
	k.wire.Start()
	return k
}

// Open begins a channel. The link must not be closed.
func (k *Link) Open(r Receiver) *Channel {
	for k.lastID++; k.channels[k.lastID] != nil; { // the IDs have wrapped around
		k.lastID++
	}
	c := k.addChannel(k.lastID)
	c.receiver = r
	k.sendHeader(header{kind: frameOpen, channel: c.id})
	return c
}

// Channels returns the number of open channels.
func (k *Link) Channels() int { return len(k.channels) }

// Close sends the remaining frames, for a limited time, and closes the link.
func (k *Link) Close() {
	k.flush()
	k.wire.ShutDown()
	k.end(link.ErrClosed)
}

func (k *Link) fail(err error) {
	k.wire.Abort(err)
	k.end(err)
}

// end marks the link closed, and notifies its owner and its channels.
func (k *Link) end(err error) {
	if k.closed {
		return
	}
	k.closed, k.out, k.congested = true, nil, nil
	k.opts.Closed(err)
	for _, c := range k.channels {
		c.fail(err)
	}
	k.peer.Close()
}

func (k *Link) addChannel(id uint32) *Channel {
	c := &Channel{link: k, id: id, credit: window}
	k.channels[id] = c
	return c
}

// processInput handles the frames that the reader has received.
func (k *Link) processInput() {
	input, err := k.input.take(k.spareInput)
	fromLoop, violation := k.handleFrames(input)
	if fromLoop {
		defer k.peer.Notify()
	}
	if violation != nil {
		err = violation
	}
	k.spareInput = link.Reusable(input)
	if err != nil && !k.closed {
		k.fail(err)
	}
}

// handleFrames reports whether any of the frames was a sign of life of the peer's loop.
func (k *Link) handleFrames(input []byte) (fromLoop bool, err error) {
	for len(input) > 0 && !k.closed {
		h, payload, rest, err := k.decoder.next(input)
		if err != nil {
			return fromLoop, err
		}
		if !fromLoop && h.isFromLoop() {
			fromLoop = true
			k.peer.NoteInput()
		}
		if err := k.handleFrame(h, payload); err != nil {
			return fromLoop, err
		}
		input = rest
	}
	return fromLoop, nil
}

func (k *Link) handleFrame(h header, payload []byte) error {
	c := k.channels[h.channel]
	switch {
	case h.kind == framePing:
		k.handlePing(h.channel)
	case h.kind == frameOpen && (c != nil || k.opts.Accept == nil):
		return fmt.Errorf("%w: channel %d cannot be opened", ErrProtocol, h.channel)
	case h.kind == frameOpen && len(k.channels) >= maxChannels:
		k.sendHeader(header{kind: frameClose, channel: h.channel})
	case h.kind == frameOpen:
		c = k.addChannel(h.channel)
		c.receiver = k.opts.Accept(c)
	case h.kind == frameBorrowedData:
		return k.handleBorrowedData(c, h.channel, payload)
	case h.kind == frameRepayment:
		return k.handleRepayment(c, h.value)
	case c == nil: // this node has closed it
	case h.kind == frameData:
		return c.handleData(payload)
	case h.kind == frameCredit:
		return c.handleCredit(h.value)
	case h.kind == frameReceipt:
		c.receipts++
		c.notifyReceiptWaiter()
	case h.kind == frameWaiver:
		c.receipts = math.MaxInt64
		c.notifyReceiptWaiter()
	case h.kind == frameKill:
		c.fail(ErrKilled)
	case h.kind == frameHangUp:
		c.handleHangUp()
	case h.kind == frameEnd, h.kind == frameClose:
		c.handleEnd(h.kind == frameClose)
	}
	return nil
}

// sendHeader appends a header to the frames of this iteration.
func (k *Link) sendHeader(h header) {
	if k.closed {
		return
	}
	k.lastFrame = len(k.out)
	k.out = appendHeader(k.out, h)
	if !k.flushScheduled {
		k.flushScheduled = true
		k.opts.AtTurnEnd(k.flushFn)
	}
}

// sendData queues data of at most maxPayload bytes. It extends the last frame if possible, so that the peer gets the commands of
// a pipeline together.
func (k *Link) sendData(kind frameKind, channel uint32, data []byte) {
	if k.closed {
		return
	}
	h := header{kind: kind, value: len(data), channel: channel}
	var last header
	if len(k.out) > 0 {
		last, _ = parseHeader(k.out[k.lastFrame:]) // sendHeader has written it
	}
	if last.kind == kind && last.channel == channel && last.value+h.value <= maxPayload {
		h.value += last.value
		appendHeader(k.out[:k.lastFrame], h)
	} else {
		k.sendHeader(h)
	}
	k.out = append(k.out, data...)
}

// flush passes the frames of this iteration to the writer.
func (k *Link) flush() {
	k.flushScheduled = false
	if len(k.out) > 0 {
		k.wire.Append(func(queued []byte) []byte {
			if len(queued) == 0 { // exchanging the buffers saves a copy
				queued, k.out = k.out, queued
			}
			return append(queued, k.out...)
		})
		k.out = link.Reusable(k.out)
	}
	if len(k.congested) > 0 {
		k.wire.NotifyWhenWritten()
	}
}

// isCongested reports whether data must wait for the socket.
func (k *Link) isCongested() bool { return len(k.out)+k.wire.Unwritten() >= maxUnwritten }

// awaitSocket queues a channel until the link is no longer congested.
func (k *Link) awaitSocket(c *Channel) {
	if c.queued {
		return
	}
	c.queued = true
	if k.congested = append(k.congested, c); len(k.congested) == 1 && !k.flushScheduled {
		k.wire.NotifyWhenWritten()
	}
}

// resumeCongested lets the waiting channels write again, in order, until the link is congested.
func (k *Link) resumeCongested() {
	for len(k.congested) > 0 && !k.isCongested() {
		c := k.congested[0]
		k.congested[0], k.congested = nil, k.congested[1:]
		if c.queued = false; !c.closed {
			c.hasTurn = true
			c.receiver.Writable()
			c.hasTurn = false
		}
	}
	if len(k.congested) > 0 && !k.flushScheduled {
		k.wire.NotifyWhenWritten()
	}
}
