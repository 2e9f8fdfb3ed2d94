package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/larder-db/larder/cmd/internal/transfer"
)

type keysCmd struct {
	Addr      string `help:"The server, or any node of a cluster." default:"127.0.0.1:6379" placeholder:"HOST:PORT"`
	DB        int    `name:"db" help:"The database." default:"0"`
	Separator string `help:"The text between the parts of a key's name." default:":"`
	Depth     int    `help:"The number of parts in a prefix." default:"1"`
	Samples   int    `help:"The number of random keys to inspect. A smaller database is inspected completely." default:"10000"`
	JSON      bool   `name:"json" help:"Print all prefixes as JSON."`
	clientFlags
}

// maxPrintedPrefixes limits the rows of the table.
const maxPrintedPrefixes = 30

// keysReport is the result of larder keys.
type keysReport struct {
	Estimated bool          `json:"estimated"` // the numbers come from a sample
	Prefixes  []prefixUsage `json:"prefixes"`  // the largest first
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
	if c.Separator == "" || c.Depth < 1 || c.Samples < 1 {
		return errors.New("--separator must not be empty, and --depth and --samples must be at least 1")
	}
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
	byPrefix, total := map[string]prefixUsage{}, 0.0
	isComplete, err := transfer.SampleKeys(&dialer, c.Addr, c.DB, c.Samples, func(k transfer.SampledKey) {
		prefix := prefixOf(k.Name, c.Separator, c.Depth)
		u := byPrefix[prefix]
		u.Keys += k.Weight
		u.Bytes += k.Weight * float64(k.Bytes)
		if !k.HasTTL {
			u.WithoutTTL += k.Weight
		}
		byPrefix[prefix] = u
		total += k.Weight * float64(k.Bytes)
	})
	if err != nil {
		return nil, err
	}
	report := &keysReport{Estimated: !isComplete, Prefixes: []prefixUsage{}}
	for _, prefix := range slices.Sorted(maps.Keys(byPrefix)) {
		u := byPrefix[prefix]
		report.Prefixes = append(report.Prefixes, prefixUsage{
			Prefix: prefix, Keys: math.Round(u.Keys), Bytes: math.Round(u.Bytes), Share: u.Bytes / total, WithoutTTL: u.WithoutTTL / u.Keys,
		})
	}
	slices.SortStableFunc(report.Prefixes, func(a, b prefixUsage) int { return cmp.Compare(b.Bytes, a.Bytes) })
	return report, nil
}

// prefixOf returns a name up to and including its depth-th separator, or its last one if it has fewer.
func prefixOf(name, separator string, depth int) string {
	end := 0
	for range depth {
		i := strings.Index(name[end:], separator)
		if i < 0 {
			break
		}
		end += i + len(separator)
	}
	return name[:end]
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
		fmt.Fprintf(w, "Smaller prefixes: %d. --json prints all.\n", omitted)
	}
	if r.Estimated {
		fmt.Fprintln(w, "These are estimates. A sample can miss a few very large keys: compare with the bytes in INFO dbstats, or raise --samples.")
	}
	return w.Flush()
}
