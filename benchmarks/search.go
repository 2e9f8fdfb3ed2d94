package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/larder-db/larder/internal/test/vectors"
)

// The search benchmark measures FT.SEARCH. Each index is loaded once, by a server
// that may use all cores. Queries then go to a new server on the same directory, which runs on one core, with the load generator on another.

// Values of -search-sets.
const (
	setFashion   = "fashion"
	setClustered = "clustered"
)

// Values of -search-parts. All but partDocuments run once for each data set.
const (
	partMemory    = "memory"    // HNSW in memory
	partFilter    = "filter"    // HNSW with a tag that 1 % of the documents have
	partTenth     = "tenth"     // HNSW with memory for a tenth of the vectors
	partRestart   = "restart"   // the first search after kill -9
	partFlat      = "flat"      // FLAT
	partDocuments = "documents" // TAG, NUMERIC and TEXT
)

var (
	searchSets  = []string{setFashion, setClustered}
	searchParts = []string{partMemory, partFilter, partTenth, partRestart, partFlat, partDocuments}
)

const (
	clusteredDim  = 384
	clusteredSeed = 1

	searchIdleTimeout = 10 * time.Minute // for the background work after a load or a start
)

// searchOptions are the flags of the search benchmark. Zero values are replaced by defaults.
type searchOptions struct {
	sets      string
	parts     string
	vectors   int
	documents int
	queries   int
	duration  time.Duration
	cacheDir  string
	keepData  bool
}

func (o *searchOptions) register() {
	flag.StringVar(&o.sets, "search-sets", strings.Join(searchSets, ","), "search: comma-separated vector data sets")
	flag.StringVar(&o.parts, "search-parts", strings.Join(searchParts, ","), "search: comma-separated parts")
	flag.IntVar(&o.vectors, "search-vectors", 0, "search: number of vectors (Fashion-MNIST has only 60000); default 1000000, or 10000 with -quick")
	flag.IntVar(&o.documents, "search-documents", 0, "search: size of the parts flat and documents; default 100000, or 5000 with -quick")
	flag.IntVar(&o.queries, "search-queries", 0, "search: number of distinct queries; default 1000, or 100 with -quick")
	flag.DurationVar(&o.duration, "search-duration", 0, "search: length of each timed workload; default 2s, or 200ms with -quick")
	flag.StringVar(&o.cacheDir, "search-cache", "", "search: directory that keeps exact neighbors between runs")
	flag.BoolVar(&o.keepData, "search-keep", false, "search: keep Larder's loaded data directories in -search-cache, and reuse those that exist")
}

// complete fills in the defaults and validates the options.
func (o *searchOptions) complete(quick bool) error {
	if quick {
		o.vectors, o.documents = cmp.Or(o.vectors, 10_000), cmp.Or(o.documents, 5000)
		o.queries, o.duration = cmp.Or(o.queries, 100), cmp.Or(o.duration, 200*time.Millisecond)
	}
	o.vectors, o.documents = cmp.Or(o.vectors, 1_000_000), cmp.Or(o.documents, 100_000)
	o.queries, o.duration = cmp.Or(o.queries, 1000), cmp.Or(o.duration, 2*time.Second)
	if o.vectors < 1000 || o.documents < 1000 || o.queries < 1 || o.duration < 10*time.Millisecond {
		return errors.New("-search-vectors and -search-documents must be at least 1000, -search-queries at least 1, and -search-duration at least 10ms")
	}
	if o.keepData && o.cacheDir == "" {
		return errors.New("-search-keep needs -search-cache")
	}
	return errors.Join(checkChoices("-search-sets", o.sets, searchSets), checkChoices("-search-parts", o.parts, searchParts))
}

func checkChoices(flagName, list string, choices []string) error {
	for name := range strings.SplitSeq(list, ",") {
		if !slices.Contains(choices, name) {
			return fmt.Errorf("%s: unknown value %q; the values are %s", flagName, name, strings.Join(choices, ", "))
		}
	}
	return nil
}

// wants reports whether any of the parts is selected.
func (o *searchOptions) wants(parts ...string) bool {
	return slices.ContainsFunc(strings.Split(o.parts, ","), func(part string) bool { return slices.Contains(parts, part) })
}

// search runs the search benchmark.
func (b *bench) search() error {
	o := &b.searchOptions
	o.cacheDir = cmp.Or(o.cacheDir, b.dir)
	if err := os.MkdirAll(o.cacheDir, 0o755); err != nil {
		return err
	}
	b.report.Search = &searchReport{Setup: fmt.Sprintf("Queries: the server on one core, and %d connections without pipelining on another. "+
		"Loads and restarts: all cores, appendfsync everysec. %v per workload. Median (range) of %d rounds.", searchConnections, o.duration, b.rounds)}
	if o.wants(partMemory, partFilter, partTenth, partRestart, partFlat) {
		for name := range strings.SplitSeq(o.sets, ",") {
			set, err := o.dataSet(name)
			if errors.Is(err, fs.ErrNotExist) && o.sets != name {
				b.report.note("The data set %s is skipped: %v.", name, err)
				continue
			}
			if err == nil {
				err = b.searchVectors(set)
			}
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	if o.wants(partDocuments) {
		return b.searchDocuments()
	}
	return nil
}

func (o *searchOptions) dataSet(name string) (*vectors.Set, error) {
	if name == setClustered {
		return vectors.Clustered(o.vectors, clusteredDim, o.queries, clusteredSeed), nil
	}
	set, err := vectors.FashionMNIST()
	if err != nil {
		return nil, err
	}
	return set.Head(o.vectors, o.queries), nil
}

// A corpus is an index definition with its documents.
type corpus struct {
	id         string // identifies the schema and the documents in the cache directory
	schema     []string
	size       int
	appendHSET func(out []byte, i int) []byte // appends the command that writes document i; called concurrently
}

// loadedDirectory returns the data directory of a stopped server that has indexed the corpus. It adds the results of the load to table.
// The caller calls release when it no longer needs the directory.
func (b *bench) loadedDirectory(c *corpus, table *searchTable) (dir string, release func(), err error) {
	dir = filepath.Join(b.dir, "larder-"+c.id)
	release = func() { _ = os.RemoveAll(dir) } // the parent is removed at the end in any case
	if b.searchOptions.keepData {
		dir, release = filepath.Join(b.searchOptions.cacheDir, "larder-"+c.id), func() {}
	}
	marker := filepath.Join(dir, "benchmark-loaded")
	if _, err := os.Stat(marker); err == nil {
		b.report.note("%s: the data directory of an earlier run was reused.", table.Title)
	} else if err := b.loadCorpus(c, dir, table); err != nil {
		return "", nil, err
	}
	var indexBytes int64
	eachFile(dir, func(path string, size int64) {
		if strings.Contains(strings.TrimPrefix(path, dir), "search") {
			indexBytes += size
		}
	})
	dataBytes, _ := directoryUse(dir)
	table.add("index on disk, MiB", float64(indexBytes)/(1<<20), target{})
	table.add("data and index on disk, without logs, MiB", float64(dataBytes)/(1<<20), target{})
	return dir, release, os.WriteFile(marker, nil, 0o644)
}

// loadCorpus empties dir, creates the index and writes the documents.
func (b *bench) loadCorpus(c *corpus, dir string, table *searchTable) error {
	if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o755)); err != nil {
		return err
	}
	s, err := b.launchOn(dir, nil)
	if err != nil {
		return err
	}
	defer s.kill()
	if err := s.await(b.ctx, "PING\r\n", "+PONG"); err != nil {
		return err
	}
	if _, err := b.call(s, slices.Concat([]string{"FT.CREATE", indexName, "ON", "HASH", "PREFIX", "1", documentPrefix, "SCHEMA"}, c.schema)...); err != nil {
		return err
	}
	start := time.Now()
	if err := b.writeDocuments(s, c, 0, c.size); err != nil {
		return err
	}
	if err := b.awaitIndexed(s, c.size); err != nil {
		return err
	}
	indexed := time.Now()
	table.add("load with pipelined HSET until indexed, documents/s", float64(c.size)/indexed.Sub(start).Seconds(), target{})
	if err := b.awaitAllIdleFor(searchIdleTimeout, s); err != nil {
		return err
	}
	table.add("time from then until the server is idle, s", time.Since(indexed).Seconds(), target{})
	return b.shutDown(s)
}

// launchOn starts Larder on an existing directory, and does not wait until it is ready. launcher is a prefix of the command line.
func (b *bench) launchOn(dir string, launcher []string, directives ...string) (*server, error) {
	port, err := freePort()
	if err != nil {
		return nil, err
	}
	s := &server{name: "larder", dir: dir, port: port}
	s.args = slices.Concat(launcher, []string{b.larder, "server", "--port", strconv.Itoa(port), "--bind", "127.0.0.1", "--dir", dir,
		"--loglevel", "warning", "--admin-port", "-1", "--appendfsync", "everysec"}, directives)
	return s, s.launch()
}

// shutDown stops the server cleanly, so that the next start has no log to replay.
func (b *bench) shutDown(s *server) error {
	if err := s.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	select {
	case <-s.exited:
	case <-b.ctx.Done():
		return b.ctx.Err()
	}
	if !s.cmd.ProcessState.Success() {
		return fmt.Errorf("%s did not shut down cleanly (%v): %s", s.name, s.cmd.ProcessState, s.output.String())
	}
	return nil
}

// withPinnedServer starts Larder on a loaded directory and on one core, and calls measure on another core once the server is idle.
func (b *bench) withPinnedServer(c *corpus, dir string, directives []string, measure func(s *server) error) (err error) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	launcher, unpin, err := pinLoadGenerator()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unpin()) }()
	s, err := b.launchOn(dir, launcher, directives...)
	if err != nil {
		return err
	}
	defer s.kill()
	if err := b.awaitReady(s, c.size); err != nil {
		return err
	}
	if err := measure(s); err != nil {
		return err
	}
	return b.shutDown(s)
}

// awaitReady waits until a server that was just launched has indexed the given number of documents and is idle.
func (b *bench) awaitReady(s *server, documents int) error {
	if err := s.await(b.ctx, "PING\r\n", "+PONG"); err != nil {
		return err
	}
	if err := b.awaitIndexed(s, documents); err != nil {
		return err
	}
	return b.awaitAllIdleFor(searchIdleTimeout, s)
}
