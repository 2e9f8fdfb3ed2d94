package nodes

import (
	"io"
	"math/rand/v2"
	"sync"
	"time"
)

// LinkState describes the faults of one direction of a link. The zero value is a healthy link.
type LinkState struct {
	Cut           bool
	Delay, Jitter time.Duration // each frame is delayed by Delay plus up to Jitter, so frames may be reordered
	Loss          float64       // the fraction of frames that are dropped, from 0 to 1
}

// ClientHost is the node index that stands for the test process, in which the clients run.
const ClientHost = -1

type link struct{ from, to int }

// Switch is a user-space Ethernet switch between TAP devices. It can cut, delay or drop the traffic in each direction of each
// link, without kernel support for traffic shaping. Port 0 is ClientHost, and port i+1 is node i.
type Switch struct {
	ports      []io.ReadWriteCloser
	forwarders sync.WaitGroup

	mu struct {
		sync.Mutex
		states map[link]LinkState
		rng    *rand.Rand
	}
}

// maxFrameBytes exceeds the size of any frame that a port sends.
const maxFrameBytes = 16 << 10

// newSwitch starts forwarding frames between the ports. Closing the switch closes them.
func newSwitch(ports []io.ReadWriteCloser, seed uint64) *Switch {
	s := &Switch{ports: ports}
	s.mu.states = map[link]LinkState{}
	s.mu.rng = rand.New(rand.NewPCG(seed, 0))
	for i := range ports {
		s.forwarders.Go(func() { s.forward(i) })
	}
	return s
}

// macOf returns the MAC address of a port.
func macOf(port int) [6]byte { return [6]byte{0x02, 0x1a, 0, 0, 0, byte(port)} }

// Set sets the state of the link from one node to another. It is safe for concurrent use.
func (s *Switch) Set(from, to int, state LinkState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.states[link{from + 1, to + 1}] = state
}

// Clear makes all links healthy.
func (s *Switch) Clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.mu.states)
}

// forward delivers the frames from a port to their destinations until the port is closed.
func (s *Switch) forward(from int) {
	buffer := make([]byte, maxFrameBytes)
	for {
		n, err := s.ports[from].Read(buffer)
		if err != nil {
			return
		}
		if n < 14 {
			continue
		}
		for to := range s.ports {
			mac := macOf(to)
			if to == from || buffer[0]&1 == 0 && string(buffer[:6]) != string(mac[:]) {
				continue
			}
			s.deliver(link{from, to}, buffer[:n])
		}
	}
}

// deliver sends one frame over a link. A failed write counts as a lost frame.
func (s *Switch) deliver(l link, frame []byte) {
	delay, lost := s.sampleLink(l)
	switch {
	case lost:
	case delay == 0:
		_, _ = s.ports[l.to].Write(frame)
	default:
		frame = append([]byte(nil), frame...)
		time.AfterFunc(delay, func() { _, _ = s.ports[l.to].Write(frame) })
	}
}

// sampleLink decides whether the next frame on a link is lost, and otherwise its delay.
func (s *Switch) sampleLink(l link) (delay time.Duration, lost bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := s.mu.states[l]
	if state.Cut || state.Loss > 0 && s.mu.rng.Float64() < state.Loss {
		return 0, true
	}
	delay = state.Delay
	if state.Jitter > 0 {
		delay += time.Duration(s.mu.rng.Int64N(int64(state.Jitter)))
	}
	return delay, false
}

// close closes all ports and waits for forwarding to stop.
func (s *Switch) close() {
	for _, port := range s.ports {
		_ = port.Close()
	}
	s.forwarders.Wait()
}
