package transfer

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
)

// flawed is an unreliable fake target with one stream. It periodically rejects a command, or drops the connection before or after it
// executes a transaction.
type flawed struct {
	t       *testing.T
	entries []int // accessed by one connection at a time
	stage   []byte
	lost    int // the number of executed transactions whose reply was dropped
	asked   atomic.Int64
}

func (f *flawed) serve(at net.Conn) {
	defer at.Close()
	in := &conn{in: bufio.NewReader(at)}
	var queue [][]reply
	queuing, refused := false, false
	for {
		r, err := in.read(1)
		if err != nil || len(r.list) == 0 {
			return
		}
		out := "+OK\r\n"
		switch string(r.list[0].text) {
		case "CLUSTER":
			out = "-ERR This instance has cluster support disabled\r\n"
		case "MULTI":
			queuing, refused, queue = true, false, nil
		case "EXEC":
			if queuing = false; refused {
				out = "-EXECABORT Transaction discarded because of previous errors.\r\n"
				break
			}
			out = fmt.Sprintf("*%d\r\n", len(queue))
			for _, args := range queue {
				if string(args[0].text) == "IMPORT.SET" {
					f.stage = args[2].text
					out += "+OK\r\n"
				} else {
					out += f.add(args)
				}
			}
			if f.asked.Add(1)%7 == 0 {
				f.lost++
				return
			}
		case "IMPORT.GET":
			out = fmt.Sprintf("$%d\r\n%s\r\n", len(f.stage), f.stage)
		case "IMPORT.SET":
			queue = append(queue, r.list)
			out = "+QUEUED\r\n"
		case "XADD":
			switch n := f.asked.Add(1); {
			case n%997 == 0:
				refused = true
				out = "-TRYAGAIN not now\r\n"
			case n%499 == 0:
				return
			case queuing:
				queue = append(queue, r.list)
				out = "+QUEUED\r\n"
			default:
				out = f.add(r.list)
			}
		}
		if _, err := at.Write([]byte(out)); err != nil {
			return
		}
	}
}

func (f *flawed) add(args []reply) string {
	id, err := strconv.Atoi(string(args[2].text))
	if err != nil {
		f.t.Error(err)
	}
	if n := len(f.entries); n > 0 && f.entries[n-1] >= id {
		return "-ERR The ID specified in XADD is equal or smaller than the target stream top item\r\n"
	}
	f.entries = append(f.entries, id)
	return "+" + string(args[2].text) + "\r\n"
}

// startFlawed starts a flawed server, and returns its address and a function that stops it.
func startFlawed(t *testing.T) (f *flawed, address string, end func()) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	f = &flawed{t: t}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			f.serve(c)
		}
	}()
	return f, l.Addr().String(), func() {
		if err := l.Close(); err != nil && !errors.Is(err, net.ErrClosed) {
			t.Error(err)
		}
		<-ended
	}
}

// TestStreamEntriesSurviveRetries checks that every entry of a stream reaches the target once and in order, although the target rejects
// commands temporarily and drops connections.
func TestStreamEntriesSurviveRetries(t *testing.T) {
	f, address, end := startFlawed(t)
	target, err := Connect(&Dialer{}, address)
	if err != nil {
		t.Fatal(err)
	}
	const all = 20
	for part := range all {
		var calls [][][]byte
		for i := range 100 {
			calls = append(calls, [][]byte{[]byte("XADD"), []byte("s"), strconv.AppendInt(nil, int64(part*100+i+1), 10)})
		}
		if err := target.AskAll(0, []byte("s"), calls, alreadyApplied); err != nil {
			t.Fatal(err)
		}
	}
	target.Close()
	end()
	f.mustHave(100 * all)
}

// mustHave fails the test unless the stream has the entries 1 to n in order.
func (f *flawed) mustHave(n int) {
	f.t.Helper()
	want := make([]int, n)
	for i := range want {
		want[i] = i + 1
	}
	if !slices.Equal(f.entries, want) {
		f.t.Errorf("%d of %d entries arrived", len(f.entries), len(want))
	}
}
