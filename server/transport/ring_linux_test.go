package transport

import (
	"bytes"
	"testing"

	"golang.org/x/sys/unix"
)

func testRing(t *testing.T) *ring {
	t.Helper()
	r, err := newRing()
	if err != nil {
		t.Skip(err) // as in many containers
	}
	t.Cleanup(r.close)
	return r
}

// Each call gets its own result, however many there are and however often the indexes have gone round.
func TestRingMakesManyCalls(t *testing.T) {
	r := testRing(t)
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(ends[0])
	for round := range 300 {
		var rooms [5][]byte
		for i := range rooms {
			if _, err := unix.Write(ends[0], bytes.Repeat([]byte{byte(round)}, i+1)); err != nil {
				t.Fatal(err)
			}
			rooms[i] = make([]byte, 8)
			r.add(ringRecv, ends[1], rooms[i], i)
		}
		r.add(ringRecv, -1, rooms[0], len(rooms))
		got := map[int]int32{}
		if err := r.submit(func(who int, result int32) { got[who] = result }); err != nil {
			t.Fatal(err)
		}
		for i, room := range rooms {
			if got[i] != int32(i+1) || room[i] != byte(round) || room[i+1] != 0 {
				t.Fatalf("call %d of round %d: %d, %v", i, round, got[i], room)
			}
		}
		if got[len(rooms)] != -int32(unix.EBADF) {
			t.Fatalf("a file that is not open: %d", got[len(rooms)])
		}
	}
	for !r.full() {
		r.add(ringRecv, ends[1], make([]byte, 1), 0)
	}
	empty := 0
	if err := r.submit(func(_ int, result int32) {
		if result == -int32(unix.EAGAIN) {
			empty++
		}
	}); err != nil || empty != ringEntries {
		t.Fatalf("%d of %d calls found nothing, %v", empty, ringEntries, err)
	}
	unix.Close(ends[1])
}

// What was read ahead of a connection's turn is kept if another one's handler pauses it before, and dropped if that ends it. Without a
// ring that works, all goes on one by one.
func TestReadAheadOfTheTurn(t *testing.T) {
	for _, broken := range []bool{false, true} {
		h := newHouse(t, "epoll", func(_ *house, o *Options) { o.Loops = 1 })
		clients, conns := make([]*client, 4), make([]*Conn, 4)
		for i := range clients {
			clients[i] = h.client()
			conns[i] = receive(t, "the connection", h.conns)
		}
		loop := conns[0].Loop()
		ready, arrived := make(chan bool), make(chan bool)
		loop.Post(func() {
			close(ready)
			<-arrived // in one turn for all
			if broken && epollOf(loop).batcher != nil {
				unix.Close(epollOf(loop).batcher.ring.fd)
				epollOf(loop).batcher.ring.fd = -1
			}
		})
		<-ready
		conns[0].User.(*session).before = func() { conns[1].PauseReading(); conns[2].Close() }
		for _, c := range clients {
			c.send("PING\r\n")
		}
		close(arrived)
		clients[0].expect("*1\r\n$4\r\nPING\r\n")
		clients[3].expect("*1\r\n$4\r\nPING\r\n")
		if b, err := clients[2].r.ReadByte(); err == nil { // the end, or a reset if its command was not read
			t.Errorf("%q on a connection that was ended", b)
		}
		loop.Post(func() { conns[1].User.(*session).resume(conns[1]) })
		clients[1].expect("*1\r\n$4\r\nPING\r\n")
		if together := onLoop(t, conns[0], func() bool { return epollOf(loop).batcher != nil }); broken && together {
			t.Error("a broken ring is still in use")
		}
	}
}
