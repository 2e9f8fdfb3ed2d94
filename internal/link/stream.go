package link

import (
	"encoding/binary"
	"errors"
	"net"
	"sync"
	"sync/atomic"
)

type frameKind uint64

const (
	frameHeartbeat frameKind = iota
	frameOpen
	frameMessage
	frameClose

	kindBits   = 2
	lengthSize = 3
)

const (
	// MaxMessage limits the size of a message.
	MaxMessage = 2 << 20
	maxFrame   = MaxMessage + binary.MaxVarintLen64
	// maxBacklog limits the bytes that wait for a link's socket.
	maxBacklog = 4 * MaxMessage
	// maxStreams limits the streams of a link. The acceptor closes further ones.
	maxStreams = 1 << 16
)

var (
	errProtocol = errors.New("malformed frame on a link between nodes")
	errBacklog  = errors.New("the node does not read its link")
)

// link is a connection that carries streams.
type link struct {
	hub        *Hub
	wire       *Wire
	node       string // that this node has dialed; "" for an accepted link
	lastSender atomic.Pointer[Stream]

	// These fields are guarded by Hub.mu.
	streams map[uint64]*Stream // nil once the link has ended
	lastID  uint64
}

func newLink(h *Hub, conn net.Conn, node string) *link {
	k := &link{hub: h, node: node, streams: map[uint64]*Stream{}}
	k.wire = NewWire(conn, WireOptions{
		Receive: k.receive, Failed: k.end, Heartbeat: appendFrame(nil, 0, frameHeartbeat, nil),
		CheckInterval: h.opts.CheckInterval, Go: h.goroutines.Go,
	})
	return k
}

// appendFrame appends a frame. encode appends its payload, and may be nil.
func appendFrame(b []byte, stream uint64, kind frameKind, encode func([]byte) []byte) []byte {
	start := len(b)
	b = binary.AppendUvarint(append(b, make([]byte, lengthSize)...), stream<<kindBits|uint64(kind))
	if encode != nil {
		b = encode(b)
	}
	length := len(b) - start - lengthSize
	b[start], b[start+1], b[start+2] = byte(length>>16), byte(length>>8), byte(length)
	return b
}

// receive handles the complete frames of the input.
func (k *link) receive(input []byte) (consumed int, err error) {
	for b := input; len(b) >= lengthSize; b = input[consumed:] {
		length := int(b[0])<<16 | int(b[1])<<8 | int(b[2])
		if length > maxFrame {
			return 0, errProtocol
		}
		if len(b) < lengthSize+length {
			break
		}
		frame := b[lengthSize:][:length]
		header, n := binary.Uvarint(frame)
		if n <= 0 {
			return 0, errProtocol
		}
		if err := k.handle(header>>kindBits, frameKind(header&(1<<kindBits-1)), frame[n:]); err != nil {
			return 0, err
		}
		consumed += lengthSize + length
	}
	return consumed, nil
}

func (k *link) handle(id uint64, kind frameKind, payload []byte) error {
	if kind == frameHeartbeat {
		return nil
	}
	k.hub.mu.Lock()
	s := k.streams[id]
	var receive Receiver
	if s != nil {
		receive = s.receive
		s.calls.Add(1)
		defer s.calls.Done()
	}
	k.hub.mu.Unlock()
	switch {
	case kind == frameOpen && (s != nil || k.node != ""):
		return errProtocol
	case kind == frameOpen:
		return k.accept(id, payload)
	case receive == nil: // this node has closed the stream
	case kind == frameMessage:
		receive(payload)
	default:
		s.Close()
	}
	return nil
}

// accept passes a new stream to its service, or closes it.
func (k *link) accept(id uint64, payload []byte) error {
	number, n := binary.Uvarint(payload)
	if n <= 0 {
		return errProtocol
	}
	k.hub.mu.Lock()
	service := k.hub.mu.services[uint32(number)]
	var s *Stream
	if service != nil && k.streams != nil && len(k.streams) < maxStreams {
		s = k.addStreamLocked(id)
		service.calls.Add(1)
		defer service.calls.Done()
	}
	k.hub.mu.Unlock()
	if s == nil {
		k.wire.Append(func(b []byte) []byte { return appendFrame(b, id, frameClose, nil) })
		return nil
	}
	s.setReceiver(service.accept(s, payload[n:]))
	return nil
}

func (k *link) addStreamLocked(id uint64) *Stream {
	s := &Stream{link: k, id: id, done: make(chan struct{})}
	k.streams[id] = s
	return s
}

// forgetLocked keeps new streams off the link.
func (k *link) forgetLocked() {
	if k.hub.mu.dialed[k.node] == k {
		delete(k.hub.mu.dialed, k.node)
	}
}

// end ends all streams of a link whose wire has failed.
func (k *link) end(error) {
	k.hub.mu.Lock()
	defer k.hub.mu.Unlock()
	for _, s := range k.streams {
		s.isClosed.Store(true)
		close(s.done)
	}
	k.streams = nil
	k.forgetLocked()
	delete(k.hub.mu.links, k)
}

// Stream is one end of a sequence of messages in each direction of a link. It is safe for concurrent use.
type Stream struct {
	link     *link
	id       uint64
	isClosed atomic.Bool
	done     chan struct{}
	receive  Receiver       // guarded by Hub.mu
	calls    sync.WaitGroup // of receive
}

func (s *Stream) setReceiver(r Receiver) {
	s.link.hub.mu.Lock()
	defer s.link.hub.mu.Unlock()
	s.receive = r
}

// Send queues the message that encode appends to its argument, or drops it if the stream has ended. It never blocks. encode runs
// under a leaf lock.
func (s *Stream) Send(encode func([]byte) []byte) { s.sendFrame(frameMessage, encode) }

func (s *Stream) sendFrame(kind frameKind, encode func([]byte) []byte) {
	k := s.link
	if k.wire.Unwritten() > maxBacklog {
		k.wire.Abort(errBacklog)
		return
	}
	if k.lastSender.Load() != s { // while several streams are active, their messages often become ready together
		k.lastSender.Store(s)
		k.wire.Gather()
	}
	k.wire.Append(func(b []byte) []byte {
		if s.isClosed.Load() { // under the lock, so that no message follows one that was dropped
			return b
		}
		return appendFrame(b, s.id, kind, encode)
	})
}

// Backlog returns the number of bytes of all streams that wait for the link's socket.
func (s *Stream) Backlog() int { return s.link.wire.Unwritten() }

// Close ends the stream. The peer still gets the messages that were sent. It never blocks. A link closes with its last stream.
func (s *Stream) Close() {
	if s.isClosed.Swap(true) {
		return
	}
	k := s.link
	k.wire.Append(func(b []byte) []byte { return appendFrame(b, s.id, frameClose, nil) })
	k.hub.mu.Lock()
	isOpen := k.streams[s.id] == s
	if isOpen {
		delete(k.streams, s.id)
		close(s.done)
	}
	wasLast := isOpen && len(k.streams) == 0 && k.node != ""
	if wasLast {
		k.forgetLocked()
	}
	k.hub.mu.Unlock()
	if wasLast {
		k.wire.ShutDown()
	}
}

// HasEnded reports whether Send drops its messages.
func (s *Stream) HasEnded() bool { return s.isClosed.Load() }

// Done returns a channel that is closed when the stream has ended, at either end or with its link.
func (s *Stream) Done() <-chan struct{} { return s.done }

// Wait returns when the stream has ended, and its receiver has returned for the last time.
func (s *Stream) Wait() {
	<-s.done
	s.calls.Wait()
}
