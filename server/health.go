package server

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/internal/httpserver"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/observe/metrics"
	"github.com/larder-db/larder/server/node"
)

// listenMetrics serves /metrics, /livez and /readyz on the metrics port of each bind address.
func (srv *Server) listenMetrics(v *config.Values) (err error) {
	srv.metrics, err = srv.serveMetricsPort(v, metrics.Handler(srv.metricsSource()))
	return err
}

// openNode opens the node. While that waits for the upgrade of other nodes, the metrics port answers health checks.
func (srv *Server) openNode(ctx context.Context, o node.Options) (*node.Node, error) {
	var api *httpserver.Server
	o.OnWait = func(reason string) (err error) {
		api, err = srv.serveMetricsPort(srv.host.Config.Load(), metrics.WaitingHandler(reason))
		return err
	}
	n, err := node.OpenWith(ctx, srv.host.Config, srv.host.Log, srv.fatal, o)
	api.Close()
	api.Wait()
	return n, err
}

// serveMetricsPort returns nil if there is no such port. Otherwise the caller must close the result, even after an error.
func (srv *Server) serveMetricsPort(v *config.Values, handler http.Handler) (*httpserver.Server, error) {
	if v.MetricsPort == 0 {
		return nil, nil
	}
	api := httpserver.New(&http.Server{
		Handler:     handler,
		ReadTimeout: 10 * time.Second, WriteTimeout: 30 * time.Second, IdleTimeout: 2 * time.Minute, MaxHeaderBytes: 16 << 10,
	}, node.WebFiles/4)
	return api, listenOnEach(v.Bind, v.MetricsPort, func(network, address string) (net.Addr, error) {
		listener, err := srv.listenHTTP(network, address)
		if err != nil {
			return nil, err
		}
		api.Start(listener, func(err error) { srv.host.Log.Error("the metrics listener failed", "error", err) })
		return listener.Addr(), nil
	}, func(address string, err error) {
		srv.host.Log.Debug("not serving metrics on an optional address", "addr", address, "error", err)
	})
}

// listenHTTP opens a listener for an HTTP server.
func (srv *Server) listenHTTP(network, address string) (net.Listener, error) {
	if srv.network != nil {
		return srv.network.Listen(context.Background(), network, address)
	}
	return net.Listen(network, address)
}

// metricsSource returns the data source of the metrics port.
func (srv *Server) metricsSource() metrics.Source {
	return metrics.Source{
		Info:     srv.metricsInfo,
		Commands: srv.commandStats,
		SlowLog:  srv.host.Slow.Len,
		Stuck:    srv.stalledSubject,
		Ready:    srv.readiness,
	}
}

// maxStalledScrape is how long a scrape waits for INFO while the disk is stalled.
const maxStalledScrape = 500 * time.Millisecond

// metricsInfo returns the fields of INFO from which the metrics are derived. INFO needs locks whose holders may be waiting for
// a stalled disk. The scrape then gets only the disk's health, so that the alert names the cause.
func (srv *Server) metricsInfo() string {
	health := srv.host.Node.Health()
	if !health.DiskIsStalled() {
		return srv.process.Figures(srv.host)
	}
	if srv.scrapeBlocked.CompareAndSwap(false, true) {
		result := make(chan string, 1)
		go func() { // like a request's own goroutine, it ends with the stall
			text := srv.process.Figures(srv.host)
			srv.scrapeBlocked.Store(false)
			result <- text
		}()
		select {
		case text := <-result:
			return text
		case <-time.After(maxStalledScrape):
		}
	}
	return health.Info()
}

// commandStats returns the statistics of the commands whose latency has been measured.
func (srv *Server) commandStats() (list []metrics.Command) {
	if srv.scrapeBlocked.Load() {
		return nil
	}
	for id, stat := range srv.host.ObservedCommands() {
		if stat.Timed() > 0 {
			list = append(list, metrics.Command{Name: srv.host.Table.Names[id], CommandStat: stat})
		}
	}
	return list
}

// stalledSubject returns the name of the event loop or shard that the watchdog considers deadlocked, or "".
func (srv *Server) stalledSubject() string {
	if w := srv.watchdog; w != nil {
		if name := w.stalled.Load(); name != nil {
			return *name
		}
	}
	return ""
}

// readiness runs the checks that decide whether clients should be routed to this node.
func (srv *Server) readiness() []metrics.Check {
	started, cluster, shards := metrics.Check{Name: "started"}, metrics.Check{Name: "cluster"}, metrics.Check{Name: "shards"}
	select {
	case <-srv.stopped:
		started.Fault = "the server is stopping"
	default:
	}
	n := srv.host.Node
	if n.Member.View() == nil {
		cluster.Fault = "this node does not know its cluster yet"
	}
	var faults []string
	for _, sh := range n.Local() {
		if why := sh.Unready(); why != "" && !n.IsUnused(sh) {
			faults = append(faults, fmt.Sprintf("shard %d %s", sh.ID, why))
		}
	}
	shards.Fault = strings.Join(faults, ", ")
	keys := metrics.Check{Name: "keys", Warning: n.HiddenDatabases()}
	return []metrics.Check{started, cluster, shards, keys}
}

// listenOnEach calls listen for each bind address; the list may be empty. An address with a leading dash is optional:
// its error is passed to onSkipped. At least one address of a non-empty list must succeed.
func listenOnEach(bind []string, port int, listen func(network, address string) (net.Addr, error), onSkipped func(address string, err error)) error {
	n := 0
	for _, b := range bind {
		host, optional := strings.CutPrefix(b, "-")
		network := "tcp"
		switch host {
		case "*":
			host, network = "0.0.0.0", "tcp4"
		case "::*":
			host, network = "::", "tcp6"
		}
		if _, err := listen(network, net.JoinHostPort(host, strconv.Itoa(port))); err != nil {
			if optional {
				onSkipped(host, err)
				continue
			}
			return fmt.Errorf("cannot listen on %s port %d: %w", host, port, err)
		}
		n++
	}
	if n == 0 && len(bind) > 0 {
		return fmt.Errorf("cannot listen on port %d: none of the bind addresses exists; set bind to an address of this machine", port)
	}
	return nil
}
