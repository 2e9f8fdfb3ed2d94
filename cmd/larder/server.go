package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/larder-db/larder/cmd/internal/transfer"
	"github.com/larder-db/larder/server"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/recovery"
)

type serverCmd struct {
	Args []string `arg:"" optional:"" passthrough:"" help:"Configuration file, then --directive value …"`
}

const serverUsage = `Usage: larder server [larder.conf | -] [--directive value ...]

Runs a server until SIGTERM, SIGINT or SHUTDOWN. It accepts the configuration file and arguments of redis-server.
A "-" reads the configuration from standard input.

Examples:
  larder server                                     port 6379, with data in the current directory
  larder server --dir /var/lib/larder --port 7000
  larder server larder.conf --maxmemory 2gb --requirepass secret

Common directives:
  dir PATH             data directory; default: the current directory
  port NUMBER          client port; default: 6379
  bind ADDRESS ...     default: all; without a password, only local clients are accepted
  maxmemory SIZE       memory limit, such as 512mb or 2gb; the data may be many times larger
  appendfsync POLICY   always (default): a write is synced before its reply; everysec; no
  requirepass WORD     password of the default user

See docs/configuration.md for all directives, and "larder --help" for the other commands.
`

// startTimeout is how long the server may go without progress before it is ready.
const startTimeout = 10 * time.Minute

func (s *serverCmd) Run() error {
	if len(s.Args) == 1 && (s.Args[0] == "--help" || s.Args[0] == "-h") { // as in redis-server
		fmt.Print(serverUsage)
		return nil
	}
	if err := dropRoot(s.Args); err != nil {
		return err
	}
	// As in redis-server, neither a closed terminal nor a closed log pipe stops the server.
	signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE)
	var typed bytes.Buffer
	c, warnings, err := config.Load(config.Options{Version: node.Version, Args: s.Args, Stdin: io.TeeReader(os.Stdin, &typed), Environ: os.Environ()})
	if err != nil {
		if _, ok := errors.AsType[*config.LoadError](err); ok {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return err
	}
	if err := c.CheckDir(); err != nil {
		return err
	}
	v := c.Load()
	m, missing := findManager(v.Supervised, os.Getenv)
	if missing != "" {
		warnings = append(warnings, config.Warning{Name: "supervised", Reason: missing})
	}
	l := findLauncher()
	background := v.Daemonize && !m.isPresent()
	if background && l == nil {
		return startInBackground(typed.Bytes())
	}
	// From here on, relative paths are resolved against dir.
	if err := datadir.Create(v.Dir); err != nil {
		return fmt.Errorf("cannot create the data directory: %w", err)
	}
	if err := os.Chdir(v.Dir); err != nil {
		return fmt.Errorf("cannot use the data directory: %w", err)
	}
	var level slog.LevelVar
	level.Set(slogLevel(v.LogLevel))
	c.OnChange(func(_, new *config.Values) error {
		level.Set(slogLevel(new.LogLevel))
		return nil
	}, "loglevel")
	log, file, err := openLog(v, &level)
	if err != nil {
		return err
	}
	for _, w := range warnings {
		log.Warn("configuration", "note", w.String())
	}
	ended := make(chan struct{})
	var following sync.WaitGroup
	if file != nil {
		following.Go(func() { file.watchRotation(ended) })
	}
	defer following.Wait()
	defer close(ended)
	return serve(c, log, pidFileOf(v, background), m, l)
}

// serve runs the server until it is stopped, and reports its state to the service manager and the launcher.
func serve(c *config.Config, log *slog.Logger, pid pidFile, m manager, l *launcher) error {
	v := c.Load()
	taken := pid.isTaken()
	if !taken {
		pid.write(log)
	}
	defer pid.remove()
	if v.DisableTHP {
		disableHugePages()
	}
	tuneMemory(c)
	ready, ended := make(chan serverState, 1), make(chan struct{})
	var attending sync.WaitGroup
	attending.Go(func() { m.run(ready, ended) })
	defer attending.Wait()
	defer close(ended)

	started := make(chan *server.Server, 1)
	handleSignals(c, started, pid.remove, log)
	log.Info("starting larder", "version", node.Version, "pid", os.Getpid(), "dir", v.Dir, "maxmemory", v.MaxMemory.Bytes)
	timeout := startTimeout
	if recovery.RestoresFirst(c) {
		timeout = math.MaxInt64 // the duration of a restore depends on its size
	}
	ctx, cancel := server.WithStartTimeout(context.Background(), timeout)
	defer cancel()
	next := transfer.NewSuccessor(c, server.HideUserData(log, c))
	srv, err := server.StartWith(ctx, c, log, server.Options{Successor: next.Attach, ImportFile: redisImporter(v, log), AdjustThreads: true})
	if err != nil {
		log.Error("the server cannot start", "error", err)
		return err
	}
	srv.SetSupervisor(m.name())
	if taken {
		pid.write(log)
	}
	started <- srv
	log.Info("started larder", "appendfsync", c.Load().AppendFsync.String()) // the value in force, which may be the cluster's
	for _, a := range srv.Addrs() {
		log.Info("Ready to accept connections", "network", a.Network(), "addr", a.String())
	}
	if addrs := srv.Addrs(); len(addrs) > 0 && v.LogFormat == config.LogText { // Testcontainers waits for Redis's line, with its star
		log.Info("* Ready to accept connections", "network", addrs[0].Network(), "addr", addrs[0].String())
	}
	attending.Go(next.Run)
	ready <- serverState{progressing: srv.Moves, stopping: srv.Stopping()}
	if err := l.detach(); err != nil {
		log.Warn("cannot detach from the terminal", "error", err)
	}
	return srv.Wait()
}

// startupSignalWait is how long a signal waits for startup to return a server, which may already have answered its
// first clients.
const startupSignalWait = time.Second

// handleSignals stops the server on SIGTERM or SIGINT; a second signal ends shutdown-delay. During startup a signal calls
// cleanup and exits immediately, which is safe because all acknowledged writes are in the log.
func handleSignals(c *config.Config, started <-chan *server.Server, cleanup func(), log *slog.Logger) {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	go func() {
		var srv *server.Server
		signaled := false
		for sig := range signals {
			log.Info("signal received", "signal", sig.String())
			if srv == nil {
				select {
				case srv = <-started:
				case <-time.After(startupSignalWait):
					log.Info("exiting during startup")
					cleanup()
					os.Exit(0)
				}
			}
			v := c.Load()
			o := v.ShutdownOnSigterm
			if sig == syscall.SIGINT {
				o = v.ShutdownOnSigint
			}
			if o.Now || signaled {
				srv.SkipShutdownDelay()
			}
			signaled = true
			srv.Stop(!o.NoSave)
		}
	}()
}
