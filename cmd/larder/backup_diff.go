package main

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/larder-db/larder/backup"
)

type backupDiffCmd struct {
	locationFlags
	privateKeys
	After string `required:"" help:"The time that larder cluster promote printed, such as 2026-12-18 03:40:00.123 (UTC)." placeholder:"TIME"`
	Match string `help:"Only keys that match this glob pattern, such as cart:*" placeholder:"PATTERN"`
}

// Help is shown below the options.
func (*backupDiffCmd) Help() string {
	return "After a standby cluster is promoted, its source may have later writes that the new cluster lacks. This command reads them from the log in the " +
		"source's backup-to, and lists their keys. If possible, start the source first, so that it uploads the rest of its log. See docs/standby.md."
}

func (c *backupDiffCmd) Run() error {
	after, err := backup.ParseMoment(c.After)
	if err != nil {
		return err
	}
	ctx, cancel := interruptible()
	defer cancel()
	location, err := openLocation(ctx, c.From, &c.privateKeys)
	if err != nil {
		return err
	}
	h, err := location.Catalog(ctx, c.Cluster, "")
	if err != nil {
		return err
	}
	var match []byte
	if c.Match != "" {
		match = []byte(c.Match)
	}
	diff, err := h.Diff(ctx, after, match)
	if err != nil {
		return err
	}
	err = printDiff(os.Stdout, diff, c.After)
	printLogEnds(os.Stderr, diff)
	return err
}

// printLogEnds prints where the stored log ends, since later writes cannot be listed.
func printLogEnds(w io.Writer, d *backup.Diff) {
	for _, end := range d.Ends {
		_, _ = fmt.Fprintf(w, "shard %d: the stored log ends at entry %d, written at %s\n", end.Shard, end.Index, backup.Moment(end.Clock))
	}
	if len(d.Ends) == 0 {
		_, _ = fmt.Fprintln(w, "no log is stored")
	}
}

// printDiff lists the changes. It then returns an error if the list may be incomplete.
func printDiff(w io.Writer, d *backup.Diff, after string) (err error) {
	for _, c := range d.Changes {
		what := fmt.Sprintf("db=%d %q", c.DB, c.Key)
		switch c.Scope {
		case backup.AllKeys:
			what = fmt.Sprintf("db=%d all keys", c.DB)
		case backup.UnnamedKeys:
			what = fmt.Sprintf("db=%d keys that the script does not name", c.DB)
		case backup.Functions:
			what = "functions"
		case backup.Index:
			what = fmt.Sprintf("search index %q", c.Key)
		}
		if _, err := fmt.Fprintf(w, "%s  %s  %s\n", backup.Moment(c.Clock), what, c.Command); err != nil {
			return err
		}
	}
	for _, g := range d.Gaps {
		err = errors.Join(err, fmt.Errorf("the list may be incomplete: entries %d to %d of shard %d are not stored", g.From, g.To, g.Shard))
	}
	if err == nil && len(d.Changes) == 0 {
		_, err = fmt.Fprintf(w, "the stored log has no writes after %s\n", after)
	}
	return err
}
