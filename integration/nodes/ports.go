package nodes

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
)

// Whoever has a port may be down just now, and wants it again. So each port is given once, and test programs that run at the same time have
// ports of their own: a program listens on the first port of each block that it uses, as long as it runs.
//
// A server has its administrators' port a thousand above that for clients, unless it is told another. So every other thousand is left out.
// All are below those that systems give to connections that go out. Below the first, tests may choose by themselves;
// the Go client's have 10000 to 12999.
const (
	firstPort  = 18_000
	blockPorts = 500
	blocks     = 14
	mostBlocks = 5 // of one program, which then begins anew with the first
)

var ports struct {
	sync.Mutex
	left []int // to be given
	ours []net.Listener
	used []int // all of our blocks'
}

// FreePort is a port of the address that nobody listens on, another one each time.
func FreePort(ip string) (port int, err error) {
	ports.Lock()
	defer ports.Unlock()
	err = errors.New("no port is free")
	for range 2 * blockPorts {
		if len(ports.left) == 0 {
			if err := morePorts(); err != nil {
				return 0, err
			}
		}
		port, ports.left = ports.left[0], ports.left[1:]
		listener, failed := net.Listen("tcp", net.JoinHostPort(ip, strconv.Itoa(port)))
		if failed == nil {
			return port, listener.Close()
		}
		err = failed
	}
	return 0, err
}

// morePorts takes another block.
func morePorts() (err error) {
	for _, n := range rand.Perm(blocks) {
		if len(ports.ours) == mostBlocks {
			break
		}
		first := firstPort + n/2*2000 + n%2*blockPorts
		listener, failed := net.Listen("tcp", fmt.Sprint("127.0.0.1:", first))
		if failed != nil {
			err = failed
			continue
		}
		ports.ours = append(ports.ours, listener)
		for _, i := range rand.Perm(blockPorts - 1) {
			ports.left = append(ports.left, first+1+i)
		}
		ports.used = append(ports.used, ports.left...)
		return nil
	}
	if len(ports.ours) == 0 {
		return fmt.Errorf("other programs have all ports: %w", err)
	}
	ports.left = append(ports.left, ports.used...)
	return nil
}
