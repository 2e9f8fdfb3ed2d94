package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/term"

	"github.com/larder-db/larder/cmd/internal/transfer"
	"github.com/larder-db/larder/internal/psync"
)

// secureScheme is the URL scheme of a source with TLS, as in redis-cli -u.
const secureScheme = "rediss"

// isServer reports whether the source is a running server rather than a file.
func (c *importCmd) isServer() bool {
	return strings.HasPrefix(c.Source, "redis://") || strings.HasPrefix(c.Source, secureScheme+"://")
}

// origin is the address and credentials of a running source.
type origin struct {
	scheme, address string
	transfer.Dialer
}

// String returns the source's URL without credentials.
func (o *origin) String() string { return o.scheme + "://" + o.address }

// parseSource parses the URL of a running source.
func (c *importCmd) parseSource(source string) (*origin, error) {
	from, err := url.Parse(source)
	// err is dropped because it would show the password
	if err != nil || from.Hostname() == "" || strings.Trim(from.Path, "/") != "" || from.RawQuery != "" || from.Fragment != "" {
		return nil, exitError{errors.New("invalid source: expected redis://user:password@host:port, without a database: select those with --db. " +
			"Pass a password that contains # / ? or @ in LARDER_FROM_AUTH"), exitRefused}
	}
	port := from.Port()
	if port == "" {
		port = "6379"
	}
	o := &origin{from.Scheme, net.JoinHostPort(from.Hostname(), port), transfer.Dialer{Password: c.FromPass}}
	if from.User != nil {
		o.User = from.User.Username()
		if password, given := from.User.Password(); given {
			o.Password = password
		}
	}
	if from.Scheme == secureScheme {
		certificates := c.clientFlags
		certificates.SNI = "" // --sni applies to the target
		if o.TLS, err = certificates.loadTLSConfig(); err != nil {
			return nil, err
		}
		o.RenewTLS = certificates.renewing(o.TLS)
	}
	return o, nil
}

// targetDialer returns the dialer for the target of an import from o.
func (c *importCmd) targetDialer(o *origin) (transfer.Dialer, error) {
	to := c.clientFlags
	if o.TLS != nil && !to.TLS { // the certificate flags apply only to the source
		to = clientFlags{User: to.User, Pass: to.Pass}
	}
	return to.dialer()
}

// follow imports from a running server until larder import finish ends the import, or a signal stops it.
func (c *importCmd) follow() error {
	from, err := c.parseSource(c.Source)
	if err != nil {
		return err
	}
	dialer, err := c.targetDialer(from)
	if err != nil {
		return err
	}

	signals, release := watchImportSignals()
	defer release()
	o := transfer.Follow{
		Import: transfer.Import{
			Path: from.String(), To: c.To, Dialer: dialer, Existing: transfer.Existing(c.Existing), SkipUnsupported: c.SkipUnsupported,
			Databases: c.DB, Scratch: c.Spool, Progress: new(progress).printStep, Warn: printWarning,
		},
		From: from.address, Source: from.Dialer, Spool: c.Spool, Room: c.SpoolSize << 30, Following: new(progress).printLag, Command: c.PsyncCommand,
		NeedsFinish: true,
	}
	if c.By == "scan" {
		return c.scan(from, &o, signals.stop, signals.abortScan)
	}
	done, err := o.Run(signals.stop, signals.abort)
	if errors.Is(err, psync.ErrForbidden) && c.By == "auto" {
		fmt.Fprintf(os.Stderr, "%s\nfalling back to --by scan: keys are copied one by one, and copied again when they change\n", err)
		return c.scan(from, &o, signals.stop, signals.abortScan)
	}
	if done != nil {
		if term.IsTerminal(int(os.Stderr.Fd())) {
			fmt.Fprintln(os.Stderr) // keep the progress line visible
		}
		copied := fmt.Sprintf("%d keys copied", done.Keys)
		if done.GoesOn {
			copied = "resumed an earlier copy"
		}
		reached := fmt.Sprintf("up to offset %d of the source", done.Offset)
		if done.Masters > 1 {
			reached = fmt.Sprintf("from %d masters", done.Masters)
		}
		fmt.Printf("%s, and %d commands applied, %s\n", copied, done.Commands, reached)
	}
	switch {
	case errors.Is(err, transfer.ErrRefused):
		return exitError{err, exitRefused}
	case err != nil:
		return err
	case done.Aborted:
		return errors.New("aborted before all received commands were applied; run the same command to resume")
	case done.Missed != nil:
		return fmt.Errorf("the source's last writes may be missing, because it was unreachable at the end (%w); "+
			"if it was shut down, compare the offset with its log or INFO replication", done.Missed)
	}
	if done.LeftOut != "" {
		done.Foreign += done.LeftOut
	}
	return reportSkipped(&done.Imported)
}

// importSignals has the contexts that SIGINT, SIGTERM and SIGHUP cancel during an import from a running server.
type importSignals struct {
	stop  context.Context // by the first signal
	abort context.Context // by the second
	// abortScan is also cancelled by a first signal other than SIGINT. A closed terminal or a restarted service does not mean
	// that the source's writes have stopped.
	abortScan context.Context
}

// watchImportSignals handles signals until release is called.
func watchImportSignals() (_ importSignals, release func()) {
	received := make(chan os.Signal, 2)
	signal.Notify(received, os.Interrupt, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) { // as under nohup
		signal.Notify(received, syscall.SIGHUP)
	}
	abort, cancelAbort := context.WithCancel(context.Background())
	abortScan, cancelScan := context.WithCancel(abort)
	stop, cancelStop := context.WithCancel(abortScan)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		if <-received != os.Interrupt {
			cancelScan()
		}
		cancelStop()
		<-received
		cancelAbort()
	})
	return importSignals{stop, abort, abortScan}, func() {
		signal.Stop(received)
		close(received)
		watcher.Wait()
	}
}

// printLag prints the replication lag: every second on a terminal, and otherwise every minute.
func (p *progress) printLag(b transfer.Behind) {
	took := time.Since(p.begun)
	if !term.IsTerminal(int(os.Stderr.Fd())) && took < time.Minute {
		return
	}
	rate := float64(b.Commands-p.commands) / took.Seconds()
	if p.begun.IsZero() {
		rate = 0
	}
	p.begun, p.commands = time.Now(), b.Commands
	line := fmt.Sprintf("following: %.1f s and %.1f MB behind, %.0f commands/s", b.Late.Seconds(), float64(b.Bytes)/1e6, rate)
	if b.Lost != nil {
		line += fmt.Sprintf("; the source is unreachable: %s", b.Lost)
	}
	printStatusLine(line)
}
