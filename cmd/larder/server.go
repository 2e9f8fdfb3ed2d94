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

	"github.com/larder-db/larder/server"
	"github.com/larder-db/larder/server/config"
)

type serverCmd struct {
	Args []string `arg:"" optional:"" passthrough:"" help:"Configuration file, then --directive value …"`
}

const serverUsage = `Usage: larder server [larder.conf | -] [--directive value ...]

Runs a server until it gets SIGTERM, SIGINT or SHUTDOWN. It takes the configuration file and the arguments of redis-server.
A "-" reads the configuration from the standard input.

Examples:
  larder server                                     port 6379, with the data in this folder
  larder server --dir /var/lib/larder --port 7000
  larder server larder.conf --maxmemory 2gb --requirepass secret

Common directives:
  dir PATH             the folder with the data; default: this folder
  port NUMBER          for clients; default 6379
  bind ADDRESS ...     default: all; without a password, only clients on this machine are served
  maxmemory SIZE       memory to use, as 512mb or 2gb; data may be many times larger
  appendfsync POLICY   always (default): a write is synced before its reply; everysec; no
  requirepass WORD     the password of the user default

docs/configuration.md has all directives; "larder --help" lists the other commands.
`

// startTimeout bounds how long the shard may take to become ready.
const startTimeout = 10 * time.Minute

func (s *serverCmd) Run() error {
	if len(s.Args) == 1 && (s.Args[0] == "--help" || s.Args[0] == "-h") { // as redis-server has it
		fmt.Print(serverUsage)
		return nil
	}
	if err := leaveRoot(s.Args); err != nil {
		return err
	}
	// As with redis-server, a terminal that closes ends nothing, and neither does a reader of the log that goes away.
	signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE)
	var typed bytes.Buffer
	c, warnings, err := config.Load(config.Options{Version: server.Version, Args: s.Args, Stdin: io.TeeReader(os.Stdin, &typed), Environ: os.Environ()})
	if err != nil {
		var faults *config.LoadError
		if errors.As(err, &faults) {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return err
	}
	v := c.Load()
	m, missing := findManager(v.Supervised, os.Getenv)
	if missing != "" {
		warnings = append(warnings, config.Warning{Name: "supervised", Reason: missing})
	}
	l := findLauncher()
	background := v.Daemonize && !m.isThere()
	if background && l == nil {
		return startInBackground(typed.Bytes())
	}
	// From here on relative paths begin at dir.
	if err := server.MakeFolder(v.Dir); err != nil {
		return fmt.Errorf("the data folder cannot be made: %w", err)
	}
	if err := os.Chdir(v.Dir); err != nil {
		return fmt.Errorf("the data folder cannot be used: %w", err)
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
	tellOfRedisData(c, log)
	ended := make(chan struct{})
	var following sync.WaitGroup
	if file != nil {
		following.Go(func() { file.follow(ended) })
	}
	defer following.Wait()
	defer close(ended)
	return serve(c, log, pidFileOf(v, background), m, l)
}

// serve runs the server until it is asked to end, and reports its state to the service manager and the waiting process.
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
	tuneMemory(v.MaxMemory.Bytes, server.HeapLimit(v.MaxMemory.Bytes, c.Memory()))
	ready, ended := make(chan running, 1), make(chan struct{})
	var attending sync.WaitGroup
	attending.Go(func() { m.attend(ready, ended) })
	defer attending.Wait()
	defer close(ended)

	started := make(chan *server.Server, 1)
	obeySignals(c, started, pid.remove, log)
	log.Info("larder starts", "version", server.Version, "pid", os.Getpid(), "dir", v.Dir, "appendfsync", v.AppendFsync.String(), "maxmemory", v.MaxMemory.Bytes)
	patience := startTimeout
	if server.RestoresFirst(c) {
		patience = math.MaxInt64 // how long that takes depends on what there is
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	next := &successor{config: c, log: log}
	srv, err := server.StartWith(ctx, c, log, server.Options{Successor: next.of, SpareProcessors: os.Getenv("GOMAXPROCS") == ""})
	if err != nil {
		log.Error("the server cannot start", "error", err)
		return err
	}
	srv.SetSupervisor(m.name())
	if taken {
		pid.write(log)
	}
	started <- srv
	for _, a := range srv.Addrs() {
		log.Info("Ready to accept connections", "network", a.Network(), "addr", a.String())
	}
	attending.Go(next.attend)
	ready <- running{moves: srv.Moves, stopping: srv.Stopping()}
	if err := l.leave(); err != nil {
		log.Warn("the terminal's files stay open", "error", err)
	}
	return srv.Wait()
}

// aboutToServe is how long a signal waits for a server that may have answered its first clients and is not handed over yet.
const aboutToServe = time.Second

// obeySignals has the server stop when it is asked to. While it starts, a signal ends the process as it is, after tidy: what is
// acknowledged is in the log.
func obeySignals(c *config.Config, started <-chan *server.Server, tidy func(), log *slog.Logger) {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	go func() {
		var srv *server.Server
		for sig := range signals {
			log.Info("signal received", "signal", sig.String())
			if srv == nil {
				select {
				case srv = <-started:
				case <-time.After(aboutToServe):
					log.Info("the server was about to start, and ends")
					tidy()
					os.Exit(0)
				}
			}
			v := c.Load()
			o := v.ShutdownOnSigterm
			if sig == syscall.SIGINT {
				o = v.ShutdownOnSigint
			}
			srv.Stop(!o.NoSave)
		}
	}()
}
