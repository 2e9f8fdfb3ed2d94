package nodes

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"testing"
)

// A port that is unused now may belong to a server that is about to restart. So each port is handed out once, and concurrent test
// binaries use separate blocks of ports. A binary reserves a block by listening on its first port until it exits.
//
// A server's admin port defaults to its client port plus 1000, so the blocks skip every other thousand. All blocks are below the
// ephemeral port range. Tests may pick their own ports below firstPort; the Go client's tests use 10000 to 12999.
const (
	firstPort  = 18_000
	blockPorts = 500
	blocks     = 14
	maxBlocks  = 5 // per test binary, which then reuses its ports
)

var ports struct {
	sync.Mutex
	available    []int // not yet handed out
	reservations []net.Listener
	all          []int // every port in the reserved blocks
}

// FreePort returns a port on ip that has no listener. Each call returns a different port until the reserved blocks are exhausted.
func FreePort(ip string) (port int, err error) {
	ports.Lock()
	defer ports.Unlock()
	err = errors.New("no port is free")
	for range 2 * blockPorts {
		if len(ports.available) == 0 {
			if err := refillPorts(); err != nil {
				return 0, err
			}
		}
		port, ports.available = ports.available[0], ports.available[1:]
		listener, listenErr := net.Listen("tcp", net.JoinHostPort(ip, strconv.Itoa(port)))
		if listenErr == nil {
			return port, listener.Close()
		}
		err = listenErr
	}
	return 0, err
}

// refillPorts reserves another block or, if it cannot, makes the ports of the reserved blocks available again.
func refillPorts() (err error) {
	for _, n := range rand.Perm(blocks) {
		if len(ports.reservations) == maxBlocks {
			break
		}
		first := firstPort + n/2*2000 + n%2*blockPorts
		listener, listenErr := net.Listen("tcp", fmt.Sprint("127.0.0.1:", first))
		if listenErr != nil {
			err = listenErr
			continue
		}
		ports.reservations = append(ports.reservations, listener)
		for _, i := range rand.Perm(blockPorts - 1) {
			ports.available = append(ports.available, first+1+i)
		}
		ports.all = append(ports.all, ports.available...)
		return nil
	}
	if len(ports.reservations) == 0 {
		return fmt.Errorf("other processes have reserved all port blocks: %w", err)
	}
	ports.available = append(ports.available, ports.all...)
	return nil
}

func mustFreePort(t testing.TB, ip string) int {
	t.Helper()
	port, err := FreePort(ip)
	if err != nil {
		t.Fatal(err)
	}
	return port
}

// LocalPort is FreePort for 127.0.0.1. It fails the test on an error.
func LocalPort(t testing.TB) int {
	t.Helper()
	return mustFreePort(t, "127.0.0.1")
}

// reservedPortRanges holds the results of LocalPortPrefix, because their users may not be listening yet.
var reservedPortRanges sync.Map

// LocalPortPrefix returns the common prefix of ten consecutive free ports, whose cluster and admin ports are also free. FreePort never
// returns any of them.
func LocalPortPrefix(t testing.TB) string {
	t.Helper()
	for range 100 {
		base, free := 300+200*rand.IntN(3)+rand.IntN(100), true
		if _, taken := reservedPortRanges.LoadOrStore(base, true); taken {
			continue
		}
		for i := 1; i < 10 && free; i++ {
			for _, offset := range []int{0, 1000, 10000} {
				l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", base*10+i+offset))
				if free = free && err == nil; err == nil {
					_ = l.Close()
				}
			}
		}
		if free {
			return fmt.Sprint(base)
		}
	}
	t.Fatal("found no ten consecutive free ports")
	return ""
}
