package nodes

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// namespace is an OS thread with its own Linux namespaces. They are anonymous and end with the thread, so nothing is left behind
// however the test binary exits.
type namespace struct {
	work chan func()
	done sync.WaitGroup
}

func newNetNamespace() (*namespace, error) { return startNamespace(unix.CLONE_NEWNET) }

// startNamespace starts a thread that unshares the namespaces in cloneFlags.
func startNamespace(cloneFlags int) (*namespace, error) {
	p := &namespace{work: make(chan func())}
	created := make(chan error)
	p.done.Go(func() {
		runtime.LockOSThread() // never unlocked, so that the thread and its namespaces end with this goroutine
		err := unix.Unshare(cloneFlags)
		created <- err
		if err != nil {
			return
		}
		for do := range p.work {
			do()
		}
	})
	return p, <-created
}

// run calls do on the namespace's thread. Processes that do starts inherit the namespace.
func (p *namespace) run(do func() error) error {
	result := make(chan error)
	p.work <- func() { result <- do() }
	return <-result
}

func (p *namespace) close() {
	close(p.work)
	p.done.Wait()
}

// newTAPDevice creates a TAP device for a switch port in the calling thread's namespace. The result reads and writes the device's
// Ethernet frames.
func newTAPDevice(port int, address string) (io.ReadWriteCloser, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("/dev/net/tun: %w", err)
	}
	request, err := unix.NewIfreq("larder%d")
	if err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return nil, errors.Join(fmt.Errorf("creating a TAP device: %w", err), unix.Close(fd))
	}
	device := os.NewFile(uintptr(fd), request.Name())
	mac := macOf(port)
	for _, args := range []string{
		"link set dev lo up",
		"link set dev " + request.Name() + " address " + net.HardwareAddr(mac[:]).String() + " mtu 9000",
		"link set dev " + request.Name() + " up",
		"address add " + address + "/24 dev " + request.Name(),
	} {
		if out, err := exec.Command("ip", strings.Fields(args)...).CombinedOutput(); err != nil {
			return nil, errors.Join(fmt.Errorf("ip %s: %w: %s", args, err, out), device.Close())
		}
	}
	return device, nil
}

// network is a Switch with one port for the test process, and a namespace and a port for each node.
type network struct {
	*Switch
	namespaces []*namespace
	subnet     string // "10.x.y."
}

func (n *network) ip(node int) string { return fmt.Sprintf("%s%d", n.subnet, node+2) }

// newNetwork creates a network for count nodes. It fails if the process may not create namespaces and TAP devices.
func newNetwork(count int, seed uint64) (_ *network, err error) {
	n := &network{}
	var ports []io.ReadWriteCloser
	defer func() {
		if err != nil {
			for _, port := range ports {
				_ = port.Close()
			}
			n.closeNamespaces()
		}
	}()
	if n.subnet, err = freeSubnet(); err != nil {
		return nil, err
	}
	hostPort, err := newTAPDevice(0, n.ip(ClientHost))
	if err != nil {
		return nil, err
	}
	ports = append(ports, hostPort)
	for i := range count {
		p, err := newNetNamespace()
		if err != nil {
			return nil, fmt.Errorf("creating a network namespace: %w", err)
		}
		n.namespaces = append(n.namespaces, p)
		if err := p.run(func() error {
			device, err := newTAPDevice(i+1, n.ip(i))
			if err == nil {
				ports = append(ports, device)
			}
			return err
		}); err != nil {
			return nil, err
		}
	}
	n.Switch = newSwitch(ports, seed)
	return n, nil
}

func (n *network) closeNamespaces() {
	for _, p := range n.namespaces {
		p.close()
	}
}

func (n *network) close() {
	n.Switch.close()
	n.closeNamespaces()
}

// freeSubnet returns the prefix of a private /24 subnet that no local interface uses.
func freeSubnet() (string, error) {
	for range 100 {
		subnet := fmt.Sprintf("10.%d.%d.", 100+rand.IntN(150), rand.IntN(256))
		local, err := net.InterfaceAddrs()
		if err != nil {
			return "", err
		}
		taken := false
		for _, a := range local {
			ipnet, ok := a.(*net.IPNet)
			taken = taken || ok && ipnet.Contains(net.ParseIP(subnet+"1"))
		}
		if !taken {
			return subnet, nil
		}
	}
	return "", errors.New("no private network is free")
}
