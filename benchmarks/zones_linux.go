package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// enterNewZone moves the calling thread into a new network namespace, and returns the TUN device that carries all of its traffic.
func enterNewZone(ip string) (*os.File, error) {
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return nil, fmt.Errorf("cannot create a network namespace; run as root: %w", err)
	}
	request, err := unix.NewIfreq(zoneInterface)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	// With os.Open, each packet would wake this process's poller.
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("/dev/net/tun: %w", err)
	}
	device := os.NewFile(uintptr(fd), zoneInterface)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return nil, errors.Join(fmt.Errorf("creating a TUN device: %w", err), device.Close())
	}
	configure := exec.Command("ip", "-batch", "-")
	configure.Stdin = strings.NewReader(fmt.Sprintf("link set lo up\naddress add %s/24 dev %s\nlink set %[2]s mtu 9000 txqueuelen 10000 up\n", ip, zoneInterface))
	if out, err := configure.CombinedOutput(); err != nil {
		return nil, errors.Join(fmt.Errorf("ip: %w: %s", err, out), device.Close())
	}
	return device, nil
}

// maxDelayedPackets limits the router's queue. It drops further packets.
const maxDelayedPackets = 10_000

// routeZones is the router's process. It passes IPv4 packets between the zones' devices, which are its descriptors from 3 on.
// It reads one-way delays from its standard input, and returns when that is closed.
func routeZones() error {
	// A network does not wait for a CPU, and Go's timers are too coarse for it.
	runtime.LockOSThread()
	if err := errors.Join(unix.Setpriority(unix.PRIO_PROCESS, 0, -15), unix.Prctl(unix.PR_SET_TIMERSLACK, 1000, 0, 0, 0)); err != nil {
		return fmt.Errorf("raising the router's priority: %w", err)
	}
	type packet struct {
		due    time.Time
		device int
		data   []byte
	}
	const headerBytes = 20                         // the header's last byte is the destination's zone
	inputs := []unix.PollFd{{Events: unix.POLLIN}} // indexed by zone
	for i := range int32(zoneCount) {
		inputs = append(inputs, unix.PollFd{Fd: 3 + i, Events: unix.POLLIN})
	}
	var queue []packet
	var delay time.Duration
	buf := make([]byte, 1<<16)
	for {
		timeout := time.Minute
		if len(queue) > 0 {
			timeout = max(0, time.Until(queue[0].due))
		}
		if err := pollSockets(inputs, timeout, false); err == unix.EINTR {
			continue
		} else if err != nil {
			return err
		}
		if inputs[0].Revents != 0 && binary.Read(os.Stdin, binary.LittleEndian, &delay) != nil {
			return nil
		}
		for _, input := range inputs[1:] {
			if input.Revents == 0 {
				continue
			}
			n, err := unix.Read(int(input.Fd), buf)
			if err != nil {
				return err
			}
			if to := buf[headerBytes-1]; n >= headerBytes && buf[0]>>4 == 4 && to >= 1 && to <= zoneCount && len(queue) < maxDelayedPackets {
				queue = append(queue, packet{time.Now().Add(delay), int(inputs[to].Fd), slices.Clone(buf[:n])})
			}
		}
		for ; len(queue) > 0 && time.Until(queue[0].due) <= 0; queue = queue[1:] {
			_, _ = unix.Write(queue[0].device, queue[0].data) // TCP repeats a lost packet
		}
	}
}

// openTracepointCounter returns a file from which to read how often a thread, and those that it starts, have passed a tracepoint.
func openTracepointCounter(tracepoint uint64, thread int) (*os.File, error) {
	event := unix.PerfEventAttr{Type: unix.PERF_TYPE_TRACEPOINT, Config: tracepoint, Bits: unix.PerfBitInherit}
	fd, err := unix.PerfEventOpen(&event, thread, -1, -1, unix.PERF_FLAG_FD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("perf_event_open: %w", err)
	}
	return os.NewFile(uintptr(fd), "counter"), nil
}
