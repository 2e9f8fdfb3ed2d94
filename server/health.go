package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/metrics"
	"github.com/larder-db/larder/server/node"
)

// listenMetrics serves /metrics, /livez and /readyz on the metrics port of each bind address.
func (srv *Server) listenMetrics(v *config.Values) error {
	if v.MetricsPort == 0 {
		return nil
	}
	api := &http.Server{
		Handler:     metrics.Handler(srv.figures()),
		ReadTimeout: 10 * time.Second, WriteTimeout: 30 * time.Second, IdleTimeout: 2 * time.Minute, MaxHeaderBytes: 16 << 10,
	}
	node.LimitVisitors(api, node.WebFiles/4)
	srv.metrics = api
	return eachAddress(v.Bind, v.MetricsPort, func(network, address string) (net.Addr, error) {
		on, err := srv.listenWeb(network, address)
		if err != nil {
			return nil, err
		}
		srv.running.Go(func() {
			if err := api.Serve(on); !errors.Is(err, http.ErrServerClosed) {
				srv.host.Log.Error("the metrics listener failed", "error", err)
			}
		})
		return on.Addr(), nil
	}, func(address string, err error) {
		srv.host.Log.Debug("not serving metrics on an optional address", "addr", address, "error", err)
	})
}

// listenWeb opens a listener for an HTTP server.
func (srv *Server) listenWeb(network, address string) (net.Listener, error) {
	if srv.network != nil {
		return srv.network.Listen(context.Background(), network, address)
	}
	return net.Listen(network, address)
}

// figures returns the data source of the metrics port.
func (srv *Server) figures() metrics.Source {
	return metrics.Source{
		Info:     func() string { return srv.process.Figures(srv.host) },
		Commands: srv.commandTimes,
		SlowLog:  srv.host.Slow.Len,
		Stuck:    srv.stuck,
		Ready:    srv.readiness,
	}
}

func (srv *Server) commandTimes() (list []metrics.Command) {
	for id, stat := range srv.host.Totals().Stats {
		if stat.Timed() > 0 {
			list = append(list, metrics.Command{Name: srv.host.Table.Names[id], CommandStat: stat})
		}
	}
	return list
}

// stuck returns the name of the event loop or shard that the watchdog considers deadlocked, or "".
func (srv *Server) stuck() string {
	if w := srv.watchdog; w != nil {
		if what := w.stuck.Load(); what != nil {
			return *what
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
		if why := sh.Unready(); why != "" {
			faults = append(faults, fmt.Sprintf("shard %d %s", sh.ID, why))
		}
	}
	shards.Fault = strings.Join(faults, ", ")
	keys := metrics.Check{Name: "keys", Fault: n.RoutingFault(), Warning: n.HiddenDatabases()}
	return []metrics.Check{started, cluster, shards, keys}
}

// eachAddress calls listen for each bind address; the list may be empty. An address with a leading dash is optional:
// its error is passed to missing. At least one address of a non-empty list must succeed.
func eachAddress(bind []string, port int, listen func(network, address string) (net.Addr, error), missing func(address string, err error)) error {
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
				missing(host, err)
				continue
			}
			return fmt.Errorf("cannot listen on %s port %d: %w", host, port, err)
		}
		n++
	}
	if n == 0 && len(bind) > 0 {
		return fmt.Errorf("cannot listen on port %d: none of the bind addresses exists", port)
	}
	return nil
}
