package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/larder-db/larder/cmd/internal/invalidate"
	"github.com/larder-db/larder/internal/httpserver"
)

// metricsTimeout limits each request to the metrics port of larder invalidate.
const metricsTimeout = 10 * time.Second

// maxMetricsConns limits the connections to that port.
const maxMetricsConns = 8

type invalidateCmd struct {
	Source      string   `arg:"" optional:"" env:"LARDER_INVALIDATE_FROM" help:"The database: postgres://user@host:port/database. PGPASSWORD, PGSSLMODE and the other variables of psql complete it."`
	Delete      []string `required:"" sep:"none" placeholder:"TABLE=TEMPLATE" help:"The key to delete when a row of a table changes, such as 'users=user:{id}'. Repeatable."`
	To          []string `default:"127.0.0.1:6379" placeholder:"HOST:PORT" help:"The Larder server, or several nodes of a cluster."`
	DB          *int     `name:"db" placeholder:"N" help:"The number of Larder's database. Defaults to the one in which the user starts."`
	Slot        string   `default:"larder" placeholder:"NAME" help:"The replication slot, which is created if necessary (default: ${default})."`
	Publication string   `default:"larder" placeholder:"NAME" help:"The publication, which must exist (default: ${default})."`
	Metrics     string   `placeholder:"HOST:PORT" help:"Serve /metrics, /livez and /readyz at this address."`
	clientFlags
}

// Help is shown below the options.
func (*invalidateCmd) Help() string {
	return `A template starts with a literal prefix. {name} is the value of a column, and {{ and }} are literal braces.
Write a text column as {name:word} if its values have no colons, and otherwise as {name:text}.
All keys that fit the template are deleted at the first start, and whenever changes may have been missed.

Together with CACHE.FETCH and CACHE.FILL, no outdated value stays in the cache; the manual lists the exceptions.
For availability, run a second process with the same options: it takes over the slot when the first one fails.

Exit codes: 0 stopped by a signal; 2 an option or a setting of PostgreSQL is wrong, and the message says how to
fix it. Other errors are retried. A later problem with one table only degrades its rules, which the log reports.`
}

func (c *invalidateCmd) Run() error {
	follower, err := c.newFollower()
	if err != nil {
		return exitError{err, exitRefused}
	}
	if c.Metrics != "" {
		listener, err := net.Listen("tcp", c.Metrics)
		if err != nil {
			return exitError{fmt.Errorf("--metrics: %w", err), exitRefused}
		}
		server := httpserver.New(&http.Server{
			Handler: follower.Handler(), ReadTimeout: metricsTimeout, WriteTimeout: metricsTimeout, MaxHeaderBytes: 16 << 10,
		}, maxMetricsConns)
		server.Start(listener, func(err error) { slog.Error("the metrics listener failed", "error", err) })
		defer server.Wait()
		defer server.Close()
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	if err := follower.Run(ctx); err != nil {
		return exitError{err, exitRefused}
	}
	return nil
}

func (c *invalidateCmd) newFollower() (_ *invalidate.Follower, err error) {
	o := invalidate.Options{Source: c.Source, Slot: c.Slot, Publication: c.Publication, To: c.To, Log: slog.New(slog.NewTextHandler(os.Stderr, nil))}
	for _, text := range c.Delete {
		rule, err := invalidate.ParseRule(text)
		if err != nil {
			return nil, err
		}
		o.Rules = append(o.Rules, rule)
	}
	if o.Dialer, err = c.dialer(); err != nil {
		return nil, err
	}
	if c.DB != nil {
		o.DB = *c.DB
	}
	o.Dialer.KeepsDatabase = c.DB == nil // as the application's clients do
	return invalidate.New(o)
}
