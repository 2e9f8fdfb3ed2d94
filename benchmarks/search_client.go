package main

import (
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const (
	indexName      = "bench"
	documentPrefix = "doc:"

	searchConnections = 8
	loadConnections   = 4
	loadPipeline      = 64

	indexPollInterval = 20 * time.Millisecond
	maxIndexStall     = 2 * time.Minute // without a change in the number of indexed documents
)

func documentKey(i int) []byte { return strconv.AppendInt([]byte(documentPrefix), int64(i), 10) }

func encodeCommand(words ...string) []byte {
	args := make([][]byte, len(words))
	for i, word := range words {
		args[i] = []byte(word)
	}
	return appendCommand(nil, args...)
}

// roundTrip sends an encoded command and returns its reply.
func (c *respConn) roundTrip(request []byte) (any, error) {
	if _, err := c.Write(request); err != nil {
		return nil, err
	}
	return readValue(c.in)
}

// call runs a command on a new connection.
func (b *bench) call(s *server, command ...string) (any, error) {
	conns, err := b.connect(s, 1)
	defer conns.close()
	if err != nil {
		return nil, err
	}
	reply, err := conns.list[0].roundTrip(encodeCommand(command...))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", command[0], err)
	}
	return reply, nil
}

// writeDocuments writes the documents from first up to but excluding end.
func (b *bench) writeDocuments(s *server, c *corpus, first, end int) error {
	conns, err := b.connect(s, loadConnections)
	defer conns.close()
	if err != nil {
		return err
	}
	var claimed atomic.Int64
	buffers := make([][]byte, loadConnections)
	_, err = conns.loop(b.ctx, loopPlan{step: func(client, _ int) error {
		start := first + int(claimed.Add(loadPipeline)) - loadPipeline
		count := min(loadPipeline, end-start)
		if count <= 0 {
			return errFinished
		}
		out := buffers[client][:0]
		for i := range count {
			out = c.appendHSET(out, start+i)
		}
		buffers[client] = out
		return conns.list[client].exchange(out, count)
	}})
	return err
}

// indexStatus is the part of FT.INFO that the benchmark uses.
type indexStatus struct {
	documents int
	indexing  int
	failures  int
}

func (b *bench) indexStatus(s *server) (status indexStatus, err error) {
	reply, err := b.call(s, "FT.INFO", indexName)
	if err != nil {
		return status, err
	}
	fields := map[string]*int{"num_docs": &status.documents, "indexing": &status.indexing, "hash_indexing_failures": &status.failures}
	pairs, _ := reply.([]any)
	for i := 0; i+1 < len(pairs); i += 2 {
		name := fmt.Sprint(pairs[i])
		if field := fields[name]; field != nil {
			if *field, err = strconv.Atoi(fmt.Sprint(pairs[i+1])); err != nil {
				return status, fmt.Errorf("FT.INFO: %s: %w", name, err)
			}
			delete(fields, name)
		}
	}
	if len(fields) > 0 {
		return status, fmt.Errorf("FT.INFO lacks num_docs, indexing or hash_indexing_failures: %v", reply)
	}
	return status, nil
}

// awaitIndexed waits until the index is complete and holds the given number of documents.
func (b *bench) awaitIndexed(s *server, documents int) error {
	var previous indexStatus
	lastChange := time.Now()
	for {
		status, err := b.indexStatus(s)
		switch {
		case err != nil:
			return err
		case status.failures > 0:
			return fmt.Errorf("%d documents could not be indexed", status.failures)
		case status.indexing == 0 && status.documents == documents:
			return nil
		case status != previous:
			previous, lastChange = status, time.Now()
		case time.Since(lastChange) > maxIndexStall:
			return fmt.Errorf("indexing has stalled at %d of %d documents", status.documents, documents)
		}
		if err := b.sleep(indexPollInterval); err != nil {
			return err
		}
	}
}

// sleep returns early with an error if the run is cancelled.
func (b *bench) sleep(d time.Duration) error {
	select {
	case <-b.ctx.Done():
		return b.ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// searchResult is a reply of FT.SEARCH.
type searchResult struct {
	total     int
	documents []int
}

// parseSearchResult parses the total, followed by a key and a list of fields for each document.
func parseSearchResult(reply any) (result searchResult, err error) {
	elements, _ := reply.([]any)
	if len(elements)%2 == 0 {
		return result, fmt.Errorf("unexpected reply to FT.SEARCH: %v", reply)
	}
	if result.total, err = strconv.Atoi(fmt.Sprint(elements[0])); err != nil {
		return result, fmt.Errorf("unexpected total in the reply to FT.SEARCH: %w", err)
	}
	for i := 1; i < len(elements); i += 2 {
		document, err := strconv.Atoi(strings.TrimPrefix(fmt.Sprint(elements[i]), documentPrefix))
		if err != nil {
			return result, fmt.Errorf("unexpected key in the reply to FT.SEARCH: %w", err)
		}
		result.documents = append(result.documents, document)
	}
	return result, nil
}

// searchOnce runs each request once and returns the results. It also warms the server's caches for searchRate.
func (b *bench) searchOnce(s *server, requests [][]byte) ([]searchResult, error) {
	conns, err := b.connect(s, 1)
	defer conns.close()
	if err != nil {
		return nil, err
	}
	results := make([]searchResult, len(requests))
	return results, conns.all(func(_ int, conn *respConn) error {
		for i, request := range requests {
			reply, err := conn.roundTrip(request)
			if err != nil {
				return err
			}
			if results[i], err = parseSearchResult(reply); err != nil {
				return err
			}
		}
		return nil
	})
}

// A searchLoad is a list of encoded queries that are sent in rotation. A round continues where the previous one stopped, so that a
// slow server does not see only the first few queries.
type searchLoad struct {
	requests [][]byte
	sent     atomic.Int64
}

// searchSample is the result of one round of a searchLoad.
type searchSample struct {
	rate      float64
	cpuMicros float64 // of the server, per query
	readKiB   float64 // from the disk, per query
}

// searchRate runs one round. It does not parse the replies.
func (b *bench) searchRate(s *server, load *searchLoad) (sample searchSample, err error) {
	conns, err := b.connect(s, searchConnections)
	defer conns.close()
	if err != nil {
		return sample, err
	}
	cpuBefore, readBefore, err := s.readCosts()
	if err != nil {
		return sample, err
	}
	o, err := conns.loop(b.ctx, loopPlan{duration: b.searchOptions.duration, step: func(client, _ int) error {
		return conns.list[client].exchange(load.requests[load.sent.Add(1)%int64(len(load.requests))], 1)
	}})
	if err != nil {
		return sample, err
	}
	queries := float64(o.requests)
	cpu, read, err := s.readCosts()
	return searchSample{
		rate:      o.rate(),
		cpuMicros: float64((cpu - cpuBefore).Microseconds()) / queries,
		readKiB:   float64(read-readBefore) / 1024 / queries,
	}, err
}

// searchRounds runs all rounds of a workload that has no peer.
func (b *bench) searchRounds(s *server, requests [][]byte, table *searchTable, name string) error {
	load := &searchLoad{requests: requests}
	for range b.rounds {
		sample, err := b.searchRate(s, load)
		if err != nil {
			return err
		}
		table.add(name+": queries/s", sample.rate, target{})
	}
	return nil
}

// readCosts returns the CPU time of the process, and the bytes that it has read from the disk.
func (s *server) readCosts() (cpu time.Duration, read int64, err error) {
	if cpu, err = s.cpuTime(); err != nil {
		return 0, 0, err
	}
	read, err = s.diskRead()
	return cpu, read, err
}

// peakResidentMiB returns the highest resident size since the process started.
func (s *server) peakResidentMiB() (float64, error) {
	field, err := s.proc("status", "VmHWM")
	if err != nil {
		return 0, err
	}
	kib, err := strconv.ParseFloat(field, 64)
	return kib / 1024, err
}
