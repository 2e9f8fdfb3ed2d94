package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"text/tabwriter"

	"github.com/larder-db/larder/cmd/internal/transfer"
	"github.com/larder-db/larder/engine/keyspace"
)

type keysCmd struct {
	Addr      string `help:"The server, or any node of a cluster." default:"127.0.0.1:6379" placeholder:"HOST:PORT"`
	DB        int    `name:"db" help:"The database." default:"0"`
	Separator string `help:"The text between the parts of a key's name." default:":"`
	Depth     int    `help:"The number of parts in a prefix." default:"1"`
	Samples   int    `help:"The number of random keys to inspect in each shard. By default, as many as reading a small part of the data yields."`
	JSON      bool   `name:"json" help:"Print JSON, with up to 1,000 prefixes."`
	clientFlags
}

// maxPrintedPrefixes limits the rows of the table.
const maxPrintedPrefixes = 30

// keysReport is the result of larder keys.
type keysReport struct {
	Estimated    bool          `json:"estimated"`    // the numbers come from a sample
	Prefixes     []prefixUsage `json:"prefixes"`     // the largest first
	Unattributed float64       `json:"unattributed"` // bytes that belong to none of them
}

// prefixUsage describes the keys with one prefix.
type prefixUsage struct {
	Prefix     string  `json:"prefix"` // ends with the separator; empty for the keys that have none
	Keys       float64 `json:"keys"`
	Bytes      float64 `json:"bytes"`
	Share      float64 `json:"share"`       // of the database's bytes
	WithoutTTL float64 `json:"without_ttl"` // the share of its keys
}

func (c *keysCmd) Run() error {
	report, err := c.inspect()
	switch {
	case err != nil:
		return fmt.Errorf("database %d of %s: %w", c.DB, c.Addr, err)
	case c.JSON:
		return json.NewEncoder(os.Stdout).Encode(report)
	}
	return report.print(os.Stdout)
}

// inspect samples the database, and groups its keys by prefix.
func (c *keysCmd) inspect() (*keysReport, error) {
	dialer, err := c.dialer()
	if err != nil {
		return nil, err
	}
	p, err := transfer.Prefixes(&dialer, c.Addr, c.DB, keyspace.PrefixQuery{Separator: c.Separator, Depth: c.Depth, Samples: c.Samples})
	if err != nil {
		return nil, err
	}
	total := p.Unattributed
	for _, u := range p.List {
		total += u.Bytes
	}
	report := &keysReport{Estimated: p.Estimated, Prefixes: []prefixUsage{}, Unattributed: p.Unattributed}
	for _, u := range p.List {
		report.Prefixes = append(report.Prefixes, prefixUsage{
			Prefix: u.Prefix, Keys: u.Keys, Bytes: u.Bytes, Share: u.Bytes / max(total, 1), WithoutTTL: u.WithoutTTL / max(u.Keys, 1),
		})
	}
	return report, nil
}

func (r *keysReport) print(to io.Writer) error {
	if len(r.Prefixes) == 0 {
		_, err := fmt.Fprintln(to, "The database is empty.")
		return err
	}
	w := tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "PREFIX\tKEYS\tSIZE\tSHARE\tWITHOUT TTL")
	for _, u := range r.Prefixes[:min(len(r.Prefixes), maxPrintedPrefixes)] {
		name := fmt.Sprintf("%.60q", u.Prefix)
		if u.Prefix == "" {
			name = "(none)"
		}
		fmt.Fprintf(w, "%s\t%.0f\t%s\t%.1f %%\t%.0f %%\n", name, u.Keys, formatSize(int64(u.Bytes)), 100*u.Share, 100*u.WithoutTTL)
	}
	if omitted := len(r.Prefixes) - maxPrintedPrefixes; omitted > 0 {
		fmt.Fprintf(w, "Smaller prefixes: %d. --json prints them.\n", omitted)
	}
	if r.Unattributed > 0 {
		fmt.Fprintf(w, "%s more are in rare keys that the sample has missed, or in still smaller prefixes.\n", formatSize(int64(r.Unattributed)))
	}
	if r.Estimated {
		fmt.Fprintln(w, "These are estimates. --samples inspects more keys.")
	}
	return w.Flush()
}
