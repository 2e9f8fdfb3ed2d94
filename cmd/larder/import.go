package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/term"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cmd/internal/transfer"
	"github.com/larder-db/larder/server"
)

// Exit codes of larder import, in addition to 0 and 1.
const (
	exitRefused = 2 // nothing was changed: an option is needed, or the file is damaged
	exitPartly  = 3 // the import finished, but skipped some data
)

// exitError is an error with a specific exit code.
type exitError struct {
	error
	code int
}

func (e exitError) Unwrap() error { return e.error }

// exitCode returns the process's exit code for err.
func exitCode(err error) int {
	if e, ok := errors.AsType[exitError](err); ok {
		return e.code
	}
	if errors.Is(err, metadata.ErrRemoved) {
		return server.ExitRemoved
	}
	if errors.Is(err, metadata.ErrAlreadyRunning) {
		return server.ExitCopy
	}
	return 1
}

type importCmd struct {
	Source          string               `arg:"" help:"An RDB file, an appendonlydir, an append-only file, or a running server: redis://user:password@host:port (rediss:// for TLS). Or one of the words status, finish and cancel."`
	To              string               `help:"The target server, or any node of the target cluster." default:"127.0.0.1:6379" placeholder:"HOST:PORT"`
	DB              transfer.DatabaseMap `name:"db" help:"Import only these databases, and renumber them: 0:2,1:3 puts the source's 0 into 2, and its 1 into 3. With finish and cancel: a target database of the import." placeholder:"SOURCE[:TARGET],…"`
	Existing        string               `help:"Policy for keys that already exist on the target: ${enum}. With refuse, nothing is imported if any exists." enum:"refuse,keep,replace" default:"refuse"`
	SkipUnsupported bool                 `help:"Skip data that Larder does not support."`
	FromPass        string               `help:"Password of a running source, if it is not in the URL. Prefer the environment variable." env:"LARDER_FROM_AUTH" placeholder:"PASSWORD"`
	Spool           string               `help:"Directory for buffering data from a running source, for replaying a log, and for sorting large collections. Defaults to the temporary directory, or else the current one." placeholder:"DIR"`
	SpoolSize       int64                `help:"Maximum size of the buffered commands, in addition to the source's snapshot." default:"16" placeholder:"GB"`
	PauseSource     *bool                `help:"With finish: pause writes on the source, so that none is lost. That is the default, but other databases, and the master of a replica, are paused only if you pass it. Disable it only if the writes have stopped." negatable:""`
	By              string               `help:"How to import from a running source: ${enum}. With auto, scan is used if the source forbids PSYNC." enum:"auto,psync,scan" default:"auto"`
	PsyncCommand    string               `help:"Name of the PSYNC command on the source, if the service has renamed it." placeholder:"NAME"`
	SourceShare     int                  `help:"Maximum share of the source's time to use with --by scan." default:"50" placeholder:"PERCENT"`
	Match           string               `help:"Import only the keys of a file that match this glob pattern, such as cart:*" placeholder:"PATTERN"`
	Identity        string               `help:"File with the age private key for an encrypted RDB file. Defaults to the file named by LARDER_BACKUP_IDENTITY." placeholder:"FILE"`
	Users           string               `help:"Whether to copy the users and passwords of a running source with finish, or at the end of a scan: ${enum}." enum:"copy,leave" default:"copy"`
	clientFlags
}

func (c *importCmd) Help() string {
	return `A file is read and validated completely before anything is changed.

A running source is copied and then replicated: the target receives every write until larder import finish
ends the import. The target's databases must be empty, and reject the writes of other clients. Their keys do not
expire during the import; the source replicates their deletion. Other databases keep working, and other imports
may run. Ctrl-C, SIGTERM and SIGHUP only suspend the import, after applying the writes received by then.
After that, or if the import is killed or the target is unreachable for long, run the same
command to resume; no write is applied twice. For a Redis Cluster, give any node: all masters are replicated.
Slots must not move during the import.

larder import finish ends such an import from another terminal. It first pauses writes on the source, which
stays paused, and waits for the target to catch up. If the source requires a user, put its URL in LARDER_FROM.
larder import cancel abandons an import, and larder import status lists them. With several, choose one with --db.

Some services forbid PSYNC, the replication command. Keys are then copied one by one, and copied again when
they change. Stop all writes to the source before pressing Ctrl-C: a final pass compares all keys, which takes
about 1.5 times as long as the copy. SIGTERM and SIGHUP leave such an import unfinished.

Search indexes never stop an import. Those that cannot be created are listed: run FT.CREATE again for each.

Exit codes: 0 everything was imported; 1 the import failed partway; 2 nothing was changed;
3 the import finished, but some data was skipped or evicted, which is listed.`
}

func (c *importCmd) Run() error {
	action := map[string]func() error{"finish": c.finish, "cancel": c.cancel, "status": c.status}[c.Source]
	if c.Match != "" && (c.isServer() || action != nil) {
		return exitError{errors.New("--match works only for files: use larder export to write one from a running server"), exitRefused}
	}
	if c.isServer() {
		return c.follow()
	}
	if action != nil {
		return action()
	}
	dialer, err := c.dialer()
	if err != nil {
		return err
	}
	done, err := transfer.Import{
		Path: c.Source, To: c.To, Dialer: dialer, Existing: transfer.Existing(c.Existing), SkipUnsupported: c.SkipUnsupported,
		Databases: c.DB, Match: c.Match, Identity: c.Identity, Scratch: c.Spool, Progress: new(progress).printStep,
	}.Run()
	if errors.Is(err, transfer.ErrRefused) {
		return exitError{err, exitRefused}
	}
	if err != nil {
		return err
	}
	fmt.Printf("%d keys imported in %s", done.Keys, done.Took.Round(time.Millisecond))
	if done.Libraries > 0 {
		fmt.Printf(", and %d function libraries", done.Libraries)
	}
	fmt.Println()
	return reportSkipped(done)
}

// reportSkipped prints what the import skipped, and the outcome for search indexes. It returns an error if live data is
// missing.
func reportSkipped(done *transfer.Imported) error {
	if done.Due > 0 {
		fmt.Printf("%d keys were skipped because they had expired\n", done.Due)
	}
	if done.Empty > 0 {
		fmt.Printf("%d empty collections were skipped, as redis-server does\n", done.Empty)
	}
	if done.CutOff {
		fmt.Println("the log's last command was truncated, as after a crash, and was skipped")
	}
	if done.Unsealed {
		fmt.Println("the file has no checksum, so its integrity could not be verified")
	}
	if done.Existed > 0 {
		fmt.Printf("%d keys already existed and were kept\n", done.Existed)
	}
	if done.Foreign != "" {
		fmt.Println("skipped because Larder does not support it:" + done.Foreign)
	}
	if done.Indexes > 0 {
		fmt.Printf("%d search indexes were created\n", done.Indexes)
	}
	if done.Feeds > 0 {
		fmt.Printf("%d change feeds were created\n", done.Feeds)
	}
	for _, text := range slices.Concat(done.Evictions, done.IndexWarnings, done.FeedWarnings) {
		fmt.Println(text)
	}
	if !done.Whole() {
		return exitError{errors.New("not everything was imported"), exitPartly}
	}
	return nil
}

// progress prints progress lines on standard error.
type progress struct {
	step     string
	begun    time.Time // start of the step; for printLag and printScan, the time of the last line
	commands int64     // commands or keys processed at the time of the last line
}

// printStep prints the progress of a step. A size of 0 means that the total is unknown.
func (p *progress) printStep(step string, read, size uint64, keys int64) {
	if p.step != step {
		p.step, p.begun = step, time.Now()
	}
	line := step
	switch {
	case size > 0:
		line = fmt.Sprintf("%s: %d of %d MB", step, read/1e6, size/1e6)
	case read > 0:
		line = fmt.Sprintf("%s: %d MB", step, read/1e6)
	}
	if keys > 0 {
		line += fmt.Sprintf(", %d keys", keys)
	}
	if took := time.Since(p.begun); size > read && read > 0 && took > time.Second {
		left := time.Duration(float64(took) * float64(size-read) / float64(read))
		line += fmt.Sprintf(", %s left", left.Round(time.Second))
	}
	printStatusLine(line)
}

// printWarning writes a warning to standard error. Progress lines do not overwrite it.
func printWarning(text string) {
	if term.IsTerminal(int(os.Stderr.Fd())) {
		fmt.Fprint(os.Stderr, "\r\x1b[K")
	}
	fmt.Fprintln(os.Stderr, "warning:", text)
}

// printStatusLine writes a line to standard error. On a terminal it overwrites the previous one.
func printStatusLine(line string) {
	if term.IsTerminal(int(os.Stderr.Fd())) {
		line = "\r" + line + "\x1b[K"
	} else {
		line += "\n"
	}
	fmt.Fprint(os.Stderr, line)
}
