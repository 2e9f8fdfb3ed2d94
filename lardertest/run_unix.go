//go:build linux || darwin

package lardertest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/server"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/transport"
)

// disk holds a node's log and stores. Its few other files are in the cluster's temporary directory.
type disk = vfs.FS

func newDisk() disk { return vfs.NewMem() }

// Pair implements transport.Network.
func (*network) Pair() (a, b net.Conn, err error) { return transport.Pair() }

// logSegmentSize is below the minimum of log-segment-size, because a segment takes memory and time to fill.
const logSegmentSize = 128 << 10

// reservedDirectives are those that the package must choose.
var reservedDirectives = []string{"bind", "port", "dir", "cluster-port", "cluster-join", "cluster-expect", "cluster-announce-ip",
	"cluster-announce-host", "cluster-announce-port", "cluster-announce-bus-port"}

// checkDirectives returns an error that names an invalid directive.
func (n *Node) checkDirectives() error {
	for _, directive := range n.cluster.directives {
		for line := range strings.Lines(directive) {
			if words := strings.Fields(strings.ToLower(line)); len(words) > 0 && slices.Contains(reservedDirectives, words[0]) {
				return fmt.Errorf("the directive %q is not allowed: each server gets its own addresses and directory; call Addr", line)
			}
		}
	}
	_, err := n.loadConfig()
	if failure, ok := errors.AsType[*config.LoadError](err); ok {
		err = nil
		for _, f := range failure.Faults {
			err = errors.Join(err, fmt.Errorf("invalid directive %q: %s", f.Text, f.Reason))
		}
	}
	return err
}

func (n *Node) loadConfig() (*config.Config, error) {
	nodes := n.cluster.nodes
	lines := []string{"maxmemory 128mb", "io-threads 1", "admin-port -1"}
	args := []string{"-", "--bind", loopback, "--port", strconv.Itoa(n.plainPort.number), "--dir", filepath.Join(n.cluster.dir, strconv.Itoa(n.index))}
	if len(nodes) == 1 {
		args = append(args, "--cluster-port", "-1")
	} else {
		lines = append(lines, fmt.Sprint("replicas ", len(nodes)), "cluster-secret "+strconv.Quote(filepath.Base(n.cluster.dir)))
		args = append(args, "--cluster-port", strconv.Itoa(n.peerPort.number), "--cluster-announce-ip", loopback)
	}
	if n.index > 0 {
		args = append(args, "--cluster-join", nodes[0].plainPort.addr)
	}
	sentinelDirective := "--sentinel-port"
	if n.cluster.features.tls {
		cert, key := n.cluster.TLSFiles()
		lines = append(lines, "tls-auth-clients optional")
		args = append(args, "--tls-port", n.Port(), "--tls-cert-file", cert, "--tls-key-file", key, "--tls-ca-cert-file", cert)
		sentinelDirective = "--tls-sentinel-port"
	}
	if n.sentinelPort != nil {
		args = append(args, sentinelDirective, strconv.Itoa(n.sentinelPort.number))
	}
	text := strings.Join(append(lines, n.cluster.directives...), "\n")
	c, warnings, err := config.Load(config.Options{Version: node.Version, Args: args, Stdin: strings.NewReader(text)})
	if err != nil {
		return nil, err
	}
	for _, w := range warnings {
		fmt.Fprintln(&n.log, "configuration:", w)
	}
	c.Load().LogSegmentSize = logSegmentSize // no server is reading the configuration yet
	return c, nil
}

// run starts the server of a process.
func (n *Node) run(p *process) error {
	c, err := n.loadConfig()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	stopping, stop := context.WithCancel(context.Background())
	p.stop = stop
	exit := func(int) {
		if !p.Killed() {
			n.cluster.addFatalError(fmt.Errorf("%s has had a fatal error: %s", n, n.log.lastError()))
		}
		p.kill()
	}
	srv, err := server.StartWith(ctx, c, slog.New(slog.NewTextHandler(&n.log, nil)),
		server.Options{Embedded: &p.Process, Network: p.network, Files: n.disk, Exit: exit, TokenClock: p.Now})
	if err != nil {
		stop()
		return err
	}
	go func() {
		defer close(p.exited)
		select {
		case <-stopping.Done():
			srv.Stop(false)
		case <-srv.Stopping(): // a client has sent SHUTDOWN
		}
		if err := srv.Wait(); err != nil {
			fmt.Fprintln(&n.log, "stopping:", err)
		}
		p.kill()
	}()
	return nil
}
