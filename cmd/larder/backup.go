package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"text/tabwriter"
	"time"

	"golang.org/x/term"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/plural"
	"github.com/larder-db/larder/server/node"
)

type backupCmd struct {
	Now          backupNowCmd          `cmd:"" help:"Back up the whole cluster."`
	List         backupListCmd         `cmd:"" help:"List the backups in a backup location."`
	Status       backupStatusCmd       `cmd:"" help:"Show the age of the last complete backup. Fails if it is too old."`
	Check        backupCheckCmd        `cmd:"" help:"Check backups for missing or damaged data."`
	Prune        backupPruneCmd        `cmd:"" help:"Delete backups and log that are no longer needed."`
	Find         backupFindCmd         `cmd:"" help:"Search the archived log for commands such as FLUSHALL."`
	Diff         backupDiffCmd         `cmd:"" help:"List the keys that a cluster wrote after the point at which its standby was promoted."`
	RestorePoint backupRestorePointCmd `cmd:"" name:"mark" help:"Create or list restore points, which are consistent across all shards."`
}

// interruptible returns a context that SIGINT or SIGTERM cancels. Backup operations that use it retry while the backup
// location is unreachable, and report that on standard error.
func interruptible() (context.Context, context.CancelFunc) {
	ctx := backup.WithRetries(context.Background(), &backup.Retries{
		Random: rand.Float64, Report: func(r backup.Retry) { fmt.Fprintln(os.Stderr, "larder:", r) },
	})
	return signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
}

type backupNowCmd struct {
	adminTarget
	To        string   `help:"Backup location: a directory or s3://BUCKET/PREFIX, which is empty or holds backups. By default the cluster takes the backup to its backup-to." placeholder:"LOCATION"`
	EncryptTo []string `name:"encrypt-to" help:"Encrypt the backup for these age public keys, or for the keys in these files." placeholder:"KEY"`
}

func (c *backupNowCmd) Run() error {
	if c.To == "" {
		return c.runOnCluster()
	}
	to, err := openBucket(c.To)
	if err != nil {
		return err
	}
	client, err := c.client()
	if err != nil {
		return err
	}
	ctx, cancel := interruptible()
	defer cancel()
	begun := time.Now()
	current := backupStatusLine{printed: begun}
	m, err := backup.Take(ctx, client, to, backup.Options{
		Release: node.Version, Clock: time.Now, Random: rand.Uint64, EncryptTo: c.EncryptTo, ReleaseLog: true,
		Progress: func(done float64) { current.print(status.NewEstimate(done, time.Since(begun))) },
		Told: func(s *backup.Shard) {
			current.clear()
			fmt.Printf("shard %d: %s, %s\n", s.ID, plural.Of(s.Keys, "key"), formatSize(s.Size()))
		},
	})
	current.clear()
	if err != nil {
		return fmt.Errorf("backup failed: %w", err)
	}
	fmt.Printf("backup %s: %s, %s, in %s\n", m.Name, plural.Of(m.Keys(), "key"), formatSize(m.Size()), time.Since(begun).Round(time.Millisecond))
	return nil
}

// backupStatusLine shows the progress of a backup on standard error, if that is a terminal. Scripts and cron jobs treat
// other output there as a failure.
type backupStatusLine struct {
	printed time.Time // when it was last printed
	visible bool
}

// print shows an estimate, at most once per second. It ignores nil.
func (l *backupStatusLine) print(e *status.Estimate) {
	if e == nil || time.Since(l.printed) < time.Second {
		return
	}
	if l.printed, l.visible = time.Now(), term.IsTerminal(int(os.Stderr.Fd())); l.visible {
		printStatusLine("backing up: " + e.String())
	}
}

// clear removes the line, which must precede any other output.
func (l *backupStatusLine) clear() {
	if l.visible {
		l.visible = false
		printStatusLine("")
	}
}

// formatSize formats a number of bytes in kB, MB or GB.
func formatSize(n int64) string {
	if n < 1e6 {
		return fmt.Sprintf("%.1f kB", float64(n)/1e3)
	}
	if n < 1e10 {
		return fmt.Sprintf("%.1f MB", float64(n)/1e6)
	}
	return fmt.Sprintf("%.1f GB", float64(n)/1e9)
}

// openBucket returns the bucket of a backup location, and prints any warning about its endpoint.
func openBucket(location string) (backup.Bucket, error) {
	bucket, err := backup.At(location, rand.Uint64)
	if warning := backup.EndpointWarning(location); err == nil && warning != "" {
		fmt.Fprintln(os.Stderr, "larder: warning:", warning)
	}
	return bucket, err
}

// openLocation opens a backup location. If keys is nil, encrypted data cannot be read.
func openLocation(ctx context.Context, name string, keys *privateKeys) (*backup.Location, error) {
	bucket, err := openBucket(name)
	if err != nil {
		return nil, err
	}
	location, err := backup.Open(ctx, bucket)
	if err == nil && keys != nil {
		err = location.Unlock(keys.Identity)
	}
	return location, err
}

// privateKeys holds the flag for reading encrypted backups.
type privateKeys struct {
	Identity string `help:"File with the age private key for encrypted backups. Defaults to the file named by LARDER_BACKUP_IDENTITY." placeholder:"FILE"`
}

// locationFlags holds the flags that select a backup location and a cluster in it.
type locationFlags struct {
	From    string `help:"Backup location: a directory or s3://BUCKET/PREFIX." required:"" placeholder:"LOCATION"`
	Cluster string `help:"Only the backups of the cluster with this ID or ID prefix." placeholder:"ID"`
}

func (p *locationFlags) list(ctx context.Context, keys *privateKeys) ([]*backup.Backup, error) {
	location, err := openLocation(ctx, p.From, keys)
	if err != nil {
		return nil, err
	}
	return location.List(ctx, p.Cluster)
}

func (p *locationFlags) histories(ctx context.Context) ([]*backup.History, error) {
	location, err := openLocation(ctx, p.From, nil)
	if err != nil {
		return nil, err
	}
	return location.Histories(ctx, p.Cluster)
}

type backupListCmd struct {
	locationFlags
	JSON  bool `name:"json" help:"Print JSON."`
	Spans bool `help:"Show only the time ranges that can be restored."`
}

// listedBackup is a backup as larder backup list --json shows it.
type listedBackup struct {
	Cluster string     `json:"cluster"`
	Name    string     `json:"name"`
	Begun   *time.Time `json:"begun,omitempty"`
	Shards  int        `json:"shards"`
	Keys    int64      `json:"keys"`
	Bytes   int64      `json:"bytes"` // size in the backup location
	Fault   string     `json:"fault,omitempty"`

	Omitted metadata.DatabaseSet `json:"omitted_databases,omitzero"`
}

// describeWhole returns the state of an intact backup.
func describeWhole(omitted metadata.DatabaseSet) string {
	if omitted.IsZero() {
		return "whole"
	}
	return "whole; " + backup.DescribeOmitted(omitted)
}

func (c *backupListCmd) Run() error {
	ctx, cancel := interruptible()
	defer cancel()
	histories, err := c.histories(ctx)
	if err != nil {
		return err
	}
	found, spans := []*backup.Backup{}, []listedSpan{}
	for _, h := range histories {
		found = append(found, h.Backups...)
		for _, s := range h.Spans() {
			spans = append(spans, listedSpan{h.Cluster, time.UnixMilli(s.From).UTC(), time.UnixMilli(s.To).UTC(), s.Newest})
		}
	}
	list := []listedBackup{}
	for _, b := range found {
		l := listedBackup{Cluster: b.Cluster, Name: b.Name, Bytes: b.Stored}
		if m := b.Manifest; m != nil {
			begun := m.Time()
			l.Begun, l.Shards, l.Keys = &begun, len(m.Shards), m.Keys()
			l.Omitted = m.Metadata.OmittedDatabases()
		}
		if err := b.CheckStorage(ctx); err != nil {
			l.Fault = err.Error()
		}
		list = append(list, l)
	}
	e := json.NewEncoder(os.Stdout)
	e.SetIndent("", "  ")
	switch {
	case c.JSON && c.Spans:
		return e.Encode(spans)
	case c.JSON:
		return e.Encode(list)
	case c.Spans:
		return printSpans(os.Stdout, spans)
	}
	if err := printBackups(os.Stdout, list); err != nil {
		return err
	}
	return printSpans(os.Stdout, spans)
}

// listedSpan is a time range in which a cluster can be restored to any point.
type listedSpan struct {
	Cluster string    `json:"cluster"`
	From    time.Time `json:"from"`
	To      time.Time `json:"to"`
	Newest  bool      `json:"newest"` // the range ends at the latest stored state
}

func printSpans(w io.Writer, list []listedSpan) error {
	t := tabwriter.NewWriter(w, 0, 8, 2, ' ', 0)
	p := func(format string, args ...any) { _, _ = fmt.Fprintf(t, format, args...) } // Flush returns any error
	for i, s := range list {
		if i == 0 {
			p("\nRESTORABLE FROM\tTO\tCLUSTER\n")
		}
		to := backup.Moment(s.To.UnixMilli())
		hasLater := slices.ContainsFunc(list, func(later listedSpan) bool { return later.Cluster == s.Cluster && later.To.After(s.To) })
		switch {
		case s.Newest && hasLater:
			to += ", until more log is archived"
		case s.Newest:
			to += ", the newest"
		}
		p("%s\t%s\t%.8s\n", backup.Moment(s.From.UnixMilli()), to, s.Cluster)
	}
	return t.Flush()
}

func printBackups(w io.Writer, list []listedBackup) error {
	t := tabwriter.NewWriter(w, 0, 8, 2, ' ', 0)
	p := func(format string, args ...any) { _, _ = fmt.Fprintf(t, format, args...) } // Flush returns any error
	p("BACKUP\tCLUSTER\tTAKEN\tSHARDS\tKEYS\tSIZE\tSTATE\n")
	for _, b := range list {
		taken, state := "-", describeWhole(b.Omitted)
		if b.Begun != nil {
			taken = b.Begun.Format(time.DateTime + " UTC")
		}
		if b.Fault != "" {
			state = b.Fault
		}
		p("%s\t%.8s\t%s\t%d\t%d\t%s\t%s\n", b.Name, b.Cluster, taken, b.Shards, b.Keys, formatSize(b.Bytes), state)
	}
	return t.Flush()
}

type backupStatusCmd struct {
	adminTarget
	From    string        `help:"Backup location: a directory or s3://BUCKET/PREFIX. By default the cluster reports on its own backups." placeholder:"LOCATION"`
	Cluster string        `help:"With --from, only the backups of the cluster with this ID or ID prefix." placeholder:"ID"`
	MaxAge  time.Duration `name:"max-age" help:"Maximum age of the last complete backup; 0 disables the check." default:"26h"`
}

func (c *backupStatusCmd) Run() error {
	if c.From == "" {
		return c.runOnCluster(os.Stdout, time.Now())
	}
	ctx, cancel := interruptible()
	defer cancel()
	found, err := (&locationFlags{From: c.From, Cluster: c.Cluster}).list(ctx, nil)
	if err != nil {
		return err
	}
	newest := map[string]*backup.Backup{} // by cluster, in the order of its log
	for _, b := range found {
		if b.Whole() {
			newest[b.Cluster] = b
		}
	}
	var last *backup.Backup
	for _, b := range found {
		if newest[b.Cluster] == b && (last == nil || b.Manifest.Begun > last.Manifest.Begun) {
			last = b
		}
	}
	if last == nil {
		return fmt.Errorf("%s has no complete backup", c.From)
	}
	age := time.Since(last.Manifest.Time()).Round(time.Second)
	fmt.Printf("backup %s of cluster %.8s: %s old, %s, %s\n", last.Name, last.Cluster, age, plural.Of(last.Manifest.Keys(), "key"), formatSize(last.Stored))
	if c.MaxAge > 0 && age > c.MaxAge {
		return fmt.Errorf("the last complete backup is older than %s", c.MaxAge)
	}
	if err := last.CheckStorage(ctx); err != nil {
		return fmt.Errorf("backup %s cannot be restored: %w", last.Name, err)
	}
	return checkLaterBackups(found, last)
}

// checkLaterBackups prints the faults of the backups after the last complete one. It returns an error for a manifest that is of no
// use, but not for missing parts, which a replicated bucket may still receive.
func checkLaterBackups(all []*backup.Backup, last *backup.Backup) error {
	for _, b := range all[slices.Index(all, last)+1:] {
		switch {
		case b.Cluster != last.Cluster, !b.Ended.IsZero(), errors.Is(b.Fault, backup.ErrUnfinished):
		case b.Manifest == nil:
			return fmt.Errorf("the later backup %s cannot be restored: %w", b.Name, b.Fault)
		default:
			fmt.Printf("the later backup %s is incomplete: %v\n", b.Name, b.Fault)
		}
	}
	return nil
}
