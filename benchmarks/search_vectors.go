package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/larder-db/larder/internal/test/vectors"
)

const (
	neighborCount = 10
	tagCount      = 100 // each document has one tag, so a filter by tag keeps 1 % of them

	minRecall         = 0.95
	minTenthRatio     = 0.2
	maxRestartSeconds = 2

	maxFlatQueries    = 200
	minSearchMemory   = 16 << 20
	cacheDropInterval = 500 * time.Millisecond
	maxRestartWait    = 10 * time.Minute
)

// vectorRun has the measurements of one vector index.
type vectorRun struct {
	*bench
	set      *vectors.Set
	setID    string  // identifies the set in the cache directory
	tags     []uint8 // by base vector
	corpus   *corpus
	dataDir  string
	requests [][]byte // without a filter
	truth    [][]int  // of requests
	table    *searchTable

	memoryRates []float64 // by round; empty if partMemory did not run
}

// searchVectors runs the selected parts on one data set.
func (b *bench) searchVectors(set *vectors.Set) error {
	o := &b.searchOptions
	if o.wants(partMemory, partFilter, partTenth, partRestart) {
		if err := b.withVectorIndex(set, "HNSW", (*vectorRun).approximate); err != nil {
			return err
		}
	}
	if o.wants(partFlat) {
		return b.withVectorIndex(set.Head(o.documents, maxFlatQueries), "FLAT", (*vectorRun).exact)
	}
	return nil
}

// withVectorIndex loads the set into an index with default parameters, and calls measure.
func (b *bench) withVectorIndex(set *vectors.Set, algorithm string, measure func(*vectorRun) error) (err error) {
	r := &vectorRun{bench: b, set: set, tags: make([]uint8, set.Len())}
	r.setID = fmt.Sprintf("%s-%dx%d-%08x", set.Name, set.Len(), set.Dim, set.Checksum())
	r.table = b.report.Search.addTable(fmt.Sprintf("%s, %s, %s vectors of %d dimensions, %s, %d queries",
		algorithm, set.Name, number(float64(set.Len())), set.Dim, set.Metric, set.NumQueries()))
	random := rand.New(rand.NewPCG(1, 2))
	for i := range r.tags {
		r.tags[i] = uint8(random.IntN(tagCount))
	}
	for q := range set.NumQueries() {
		r.requests = append(r.requests, encodeCommand(knnCommand("*", set.Query(q))...))
	}
	if r.truth, err = set.CachedTruth(b.searchOptions.cacheDir, neighborCount, nil); err != nil {
		return err
	}
	r.corpus = &corpus{id: r.setID + "-" + algorithm, size: set.Len(), appendHSET: r.appendHSET, schema: []string{
		"v", "VECTOR", algorithm, "6", "TYPE", "FLOAT32", "DIM", strconv.Itoa(set.Dim), "DISTANCE_METRIC", string(set.Metric), "tag", "TAG"}}
	dir, release, err := b.loadedDirectory(r.corpus, r.table)
	if err != nil {
		return err
	}
	defer release()
	r.dataDir = dir
	return measure(r)
}

// appendHSET reuses the base vectors for documents beyond the end of the set.
func (r *vectorRun) appendHSET(out []byte, i int) []byte {
	base := i % r.set.Len()
	return appendCommand(out, []byte("HSET"), documentKey(i), []byte("v"), vectorBytes(r.set.Vector(base)), []byte("tag"), []byte(tagName(int(r.tags[base]))))
}

func tagName(tag int) string { return "t" + strconv.Itoa(tag) }

func vectorBytes(vector []float32) []byte {
	data := make([]byte, 4*len(vector))
	for i, x := range vector {
		binary.LittleEndian.PutUint32(data[4*i:], math.Float32bits(x))
	}
	return data
}

func knnCommand(filter string, query []float32) []string {
	return []string{"FT.SEARCH", indexName, fmt.Sprintf("%s=>[KNN %d @v $q AS d]", filter, neighborCount),
		"PARAMS", "2", "q", string(vectorBytes(query)), "RETURN", "1", "d", "DIALECT", "2"}
}

// measureRecall runs each request once, and records the recall under the given name.
func (r *vectorRun) measureRecall(s *server, name string, requests [][]byte, truth [][]int, goal target) (float64, error) {
	results, err := r.searchOnce(s, requests)
	if err != nil {
		return 0, err
	}
	found := make([][]int, len(results))
	for i, result := range results {
		found[i] = result.documents
	}
	recall := vectors.Recall(truth, found)
	r.table.addRecall(name, recall, goal)
	return recall, nil
}

// exact measures a FLAT index.
func (r *vectorRun) exact() error {
	return r.withPinnedServer(r.corpus, r.dataDir, nil, func(s *server) error {
		if _, err := r.measureRecall(s, "in memory", r.requests, r.truth, target{}); err != nil {
			return err
		}
		return r.searchRounds(s, r.requests, r.table, "in memory")
	})
}

// approximate measures an HNSW index.
func (r *vectorRun) approximate() error {
	o := &r.searchOptions
	if o.wants(partMemory, partFilter) {
		err := r.withPinnedServer(r.corpus, r.dataDir, nil, func(s *server) (err error) {
			if o.wants(partMemory) {
				err = r.inMemory(s)
			}
			if err == nil && o.wants(partFilter) {
				err = r.filtered(s)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	if o.wants(partTenth) {
		if err := r.withTenthOfMemory(); err != nil {
			return err
		}
	}
	if o.wants(partRestart) {
		return r.afterKill()
	}
	return nil
}

// inMemory measures queries with all data in memory.
func (r *vectorRun) inMemory(s *server) error {
	if _, err := r.measureRecall(s, "in memory", r.requests, r.truth, target{AtLeast: minRecall}); err != nil {
		return err
	}
	load := &searchLoad{requests: r.requests}
	for range r.rounds {
		sample, err := r.searchRate(s, load)
		if err != nil {
			return err
		}
		r.memoryRates = append(r.memoryRates, sample.rate)
		r.table.add("in memory: server CPU time per query, µs", sample.cpuMicros, target{})
		r.table.add("in memory: queries/s", sample.rate, target{})
	}
	peak, err := s.peakResidentMiB()
	r.table.add("in memory: peak RSS, MiB", peak, target{})
	return err
}

// filtered measures queries that are restricted to one tag. They use all tags in turn.
func (r *vectorRun) filtered(s *server) error {
	const name = "filter that keeps 1 %"
	requests, truth := make([][]byte, r.set.NumQueries()), make([][]int, r.set.NumQueries())
	for q := range requests {
		tag := q % tagCount
		requests[q] = encodeCommand(knnCommand("(@tag:{"+tagName(tag)+"})", r.set.Query(q))...)
		oneQuery := *r.set
		oneQuery.Queries = r.set.Query(q)
		truth[q] = oneQuery.Truth(neighborCount, func(i int) bool { return int(r.tags[i]) == tag })[0]
	}
	if _, err := r.measureRecall(s, name, requests, truth, target{AtLeast: minRecall}); err != nil {
		return err
	}
	return r.searchRounds(s, requests, r.table, name)
}

// withTenthOfMemory limits the server's memory to a tenth of the size of the vectors. maxmemory does not limit the kernel's page
// cache, so the rate is measured twice: with the files cached, and while they are repeatedly dropped from the cache.
func (r *vectorRun) withTenthOfMemory() error {
	maxmemory, goal := 4*len(r.set.Base)/10, target{AtLeast: minTenthRatio}
	if maxmemory < minSearchMemory {
		maxmemory, goal = minSearchMemory, target{}
		r.report.note("%s: a tenth of the vectors is too little memory for a server, so maxmemory is higher.", r.table.Title)
	}
	name := fmt.Sprintf("maxmemory %s MiB", number(float64(maxmemory)/(1<<20)))
	return r.withPinnedServer(r.corpus, r.dataDir, []string{"--maxmemory", strconv.Itoa(maxmemory)}, func(s *server) error {
		if _, err := r.measureRecall(s, name, r.requests, r.truth, target{AtLeast: minRecall}); err != nil {
			return err
		}
		if err := r.limitedRounds(s, name+", page cache kept", goal); err != nil {
			return err
		}
		if err := dropPageCache(s.dir, true); err != nil {
			return err
		}
		var dropErr error
		stop := every(cacheDropInterval, func() { dropErr = errors.Join(dropErr, dropPageCache(s.dir, false)) })
		err := r.limitedRounds(s, fmt.Sprintf("%s, page cache dropped every %v", name, cacheDropInterval), goal)
		stop()
		if err != nil || dropErr != nil {
			return errors.Join(err, dropErr)
		}
		peak, err := s.peakResidentMiB()
		r.table.add(name+": peak RSS, MiB", peak, target{})
		return err
	})
}

// limitedRounds runs all rounds on a server with little memory. goal applies to the ratio to the in-memory rate.
func (r *vectorRun) limitedRounds(s *server, name string, goal target) error {
	load := &searchLoad{requests: r.requests}
	for range r.rounds {
		sample, err := r.searchRate(s, load)
		if err != nil {
			return err
		}
		r.table.add(name+": queries/s", sample.rate, target{})
		if len(r.memoryRates) > 0 {
			r.table.add(name+": rate over the in-memory rate", sample.rate/median(r.memoryRates), goal)
		}
		r.table.add(name+": disk reads per query, KiB", sample.readKiB, target{})
	}
	return nil
}

// afterKill measures the time from the start of the process to the first search, after a kill during a load of new documents.
// It works on a copy of the data directory, which later runs may reuse.
func (r *vectorRun) afterKill() error {
	dir := filepath.Join(r.dir, "killed-"+r.corpus.id)
	defer os.RemoveAll(dir)
	if err := os.CopyFS(dir, os.DirFS(r.dataDir)); err != nil {
		return err
	}
	// Writing back the copy must not compete with the restarts.
	if err := dropPageCache(dir, true); err != nil {
		return err
	}
	s, err := r.launchOn(dir, nil)
	if err != nil {
		return err
	}
	defer s.kill()
	if err := r.awaitReady(s, r.corpus.size); err != nil {
		return err
	}
	for round := range r.rounds {
		if err := r.killDuringLoad(s, round); err != nil {
			return err
		}
		start := time.Now()
		if err := s.launch(); err != nil {
			return err
		}
		answered, documents, err := r.awaitFirstSearch(s)
		if err != nil {
			return err
		}
		r.table.add("first search after kill -9 during a load, page cache kept, s", answered.Sub(start).Seconds(), target{AtMost: maxRestartSeconds})
		r.table.add("documents at that time", float64(documents), target{})
	}
	return nil
}

// killDuringLoad writes new documents for the length of a workload, and kills the server with writes in flight.
func (r *vectorRun) killDuringLoad(s *server, round int) error {
	const keysPerRound = 10_000_000
	first := r.corpus.size + round*keysPerRound
	loadErr := make(chan error, 1)
	go func() { loadErr <- r.writeDocuments(s, r.corpus, first, first+keysPerRound) }()
	select {
	case err := <-loadErr:
		return errors.Join(errors.New("the load ended before the kill"), err)
	case <-time.After(r.searchOptions.duration):
	}
	s.kill()
	<-loadErr // caused by the kill
	return nil
}

// awaitFirstSearch polls until a search succeeds on a complete index. It returns the time of that reply and the number of documents.
func (r *vectorRun) awaitFirstSearch(s *server) (answered time.Time, documents int, err error) {
	for deadline := time.Now().Add(maxRestartWait); time.Now().Before(deadline); {
		var results []searchResult
		results, err = r.searchOnce(s, r.requests[:1])
		answered = time.Now()
		if err == nil {
			documents, err = r.checkComplete(s, results[0])
		}
		if err == nil {
			return answered, documents, nil
		}
		select {
		case <-r.ctx.Done():
			return answered, 0, errors.Join(r.ctx.Err(), err)
		case <-s.exited:
			return answered, 0, fmt.Errorf("%s ended: %s", s.name, s.output.String())
		case <-time.After(2 * time.Millisecond):
		}
	}
	return answered, 0, fmt.Errorf("no search succeeded within %v of the restart: %w", maxRestartWait, err)
}

// checkComplete returns the number of documents, or an error if the result is short or the index lacks some of the keys.
func (r *vectorRun) checkComplete(s *server, result searchResult) (int, error) {
	status, err := r.indexStatus(s)
	if err != nil {
		return 0, err
	}
	keys, err := s.keys()
	if err != nil {
		return 0, err
	}
	if len(result.documents) != neighborCount || status.indexing != 0 || status.documents != keys || keys < r.corpus.size {
		return 0, fmt.Errorf("%d results, %d keys, %d indexed documents, indexing %d", len(result.documents), keys, status.documents, status.indexing)
	}
	return keys, nil
}
