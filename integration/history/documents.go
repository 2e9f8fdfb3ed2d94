package history

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

// The other workloads use few small keys, which stay in memory. Documents give damage something to hit: they are many,
// are large enough for value files, and are cold after a restart. One client reads them, increments their versions, and
// searches for them. It knows the bounds of each version, so it checks each reply at once.

const (
	documentCount  = 200
	documentGroups = 20
	documentBytes  = 600
	documentIndex  = "documents"
	// documentPause is the client's pause, as a multiple of Workload.Pause.
	documentPause = 3
)

// documentClient is the only client that reads and writes the documents.
type documentClient struct {
	*client
	versions [documentCount]versionBounds
	owners   [documentCount]int // the node to which a redirect has led, plus one
	conns    map[int]Conn
}

// versionBounds are the latest version that the client has seen, and the highest that its increments can have produced.
type versionBounds struct{ min, max int }

func (d *documentClient) key(i int) string { return d.workload.Prefix + "document:" + strconv.Itoa(i) }

// documentBody is incompressible, and the same in all versions.
func documentBody(i int) string {
	b := make([]byte, documentBytes)
	_, _ = rand.NewChaCha8([32]byte{byte(i), byte(i >> 8)}).Read(b) // it never fails
	return string(b)
}

// sendTo sends a command to a node once. An error reply is also returned as an error.
func (d *documentClient) sendTo(node int, args ...string) (reply nodes.Reply, err error) {
	if d.conns[node] == nil {
		conn, err := d.system.Dial(node)
		if err != nil {
			return reply, err
		}
		d.conns[node] = conn
	}
	replies, err := d.conns[node].Do(d.timeout, args)
	if err != nil {
		_ = d.conns[node].Close()
		delete(d.conns, node)
		return reply, err
	}
	if reply = replies[0]; reply.IsError() {
		err = errors.New(reply.Text)
	}
	return reply, err
}

func (d *documentClient) closeConns() {
	for _, conn := range d.conns {
		_ = conn.Close()
	}
	clear(d.conns)
}

// sendFor sends a command on document i. refused reports that it has certainly not been executed.
func (d *documentClient) sendFor(i int, command string, args ...string) (reply nodes.Reply, refused bool, err error) {
	node := d.owners[i] - 1
	if d.owners[i] = 0; node < 0 {
		node = d.rng.IntN(d.system.NodeCount())
	}
	if reply, err = d.sendTo(node, append([]string{command, d.key(i)}, args...)...); err == nil {
		d.owners[i] = node + 1
	}
	if !reply.IsError() {
		return reply, false, err
	}
	outcome, unexpected := ClassifyError(reply.Text)
	if unexpected {
		d.history.AddAnomaly("%s %s on %s returned %q", command, d.key(i), nodeName(node), reply.Text)
	}
	if fields := strings.Fields(reply.Text); len(fields) == 3 && fields[0] == "MOVED" {
		d.owners[i] = d.system.NodeIndex(fields[2]) + 1
	}
	return reply, outcome == Failed, err
}

// retryUntil calls try until it succeeds or the deadline has passed.
func retryUntil(deadline time.Time, try func() error) error {
	for attempt := 0; ; attempt++ {
		if err := try(); err == nil || time.Now().After(deadline) {
			return err
		} else if attempt > 0 { // the first failure is usually a redirect
			time.Sleep(retryDelay)
		}
	}
}

// loadDocuments writes the documents, and replaces the index of an earlier workload.
func (w *Workload) loadDocuments(timeout time.Duration) error {
	d := &documentClient{client: w.newClient(-1), conns: map[int]Conn{}}
	w.documents, d.history = d, New()
	defer d.closeConns()
	deadline := time.Now().Add(timeout)
	err := retryUntil(deadline, func() error {
		node := d.rng.IntN(d.system.NodeCount())
		list, err := d.sendTo(node, "FT._LIST")
		if len(list.Elements) > 0 {
			_, err = d.sendTo(node, "FT.DROPINDEX", documentIndex)
		}
		if err == nil && w.Indexed {
			_, err = d.sendTo(node, "FT.CREATE", documentIndex, "PREFIX", "1", w.Prefix+"document:", "SCHEMA", "group", "TAG", "version", "NUMERIC")
		}
		return err
	})
	for i := 0; i < documentCount && err == nil; i++ {
		err = retryUntil(deadline, func() error {
			_, _, err := d.sendFor(i, "HSET", "group", strconv.Itoa(i%documentGroups), "version", "0", "body", documentBody(i))
			return err
		})
	}
	if err != nil {
		return fmt.Errorf("the documents cannot be loaded: %w", err)
	}
	return nil
}

// loop uses random documents until stop is closed.
func (d *documentClient) loop(stop <-chan struct{}) {
	defer d.closeConns()
	for {
		select {
		case <-stop:
			return
		case <-time.After(documentPause * d.workload.Pause):
		}
		use := []func(int) error{d.read, d.increment, d.search}[d.rng.IntN(3)]
		if use(d.rng.IntN(documentCount)) != nil {
			time.Sleep(retryDelay)
		}
	}
}

// observe checks a version of document i that a reply has shown.
func (d *documentClient) observe(i int, text string, atLeast int) {
	v := &d.versions[i]
	version, err := strconv.Atoi(text)
	if err != nil || version < atLeast || version > v.max {
		d.history.AddAnomaly("%s has the version %q, want %d to %d", d.key(i), text, atLeast, v.max)
		return
	}
	v.min = version
}

// read reads document i and checks its body and version.
func (d *documentClient) read(i int) error {
	reply, _, err := d.sendFor(i, "HMGET", "version", "body")
	if err != nil {
		return err
	}
	fields := flatten(reply)
	if len(fields) != 2 || fields[1] != documentBody(i) {
		d.history.AddAnomaly("%s has wrong contents: %.60q", d.key(i), fields)
		return nil
	}
	d.observe(i, fields[0], d.versions[i].min)
	return nil
}

// increment increments the version of document i and checks the reply.
func (d *documentClient) increment(i int) error {
	reply, refused, err := d.sendFor(i, "HINCRBY", "version", "1")
	if !refused {
		d.versions[i].max++
	}
	if err == nil {
		d.observe(i, reply.Text, d.versions[i].min+1)
	}
	return err
}

// search looks for the documents in the group of document i that have at least its version. It may fail in many ways while
// an index is damaged, but its results must be right.
func (d *documentClient) search(i int) error {
	if !d.workload.Indexed {
		return nil
	}
	group, version := i%documentGroups, d.versions[i].min
	query := fmt.Sprintf("@group:{%d} @version:[%d +inf]", group, version)
	reply, err := d.sendTo(d.rng.IntN(d.system.NodeCount()), "FT.SEARCH", documentIndex, query, "NOCONTENT", "LIMIT", "0", strconv.Itoa(documentCount))
	if err != nil {
		return err
	}
	results := flatten(reply)[1:]
	for j := group; j < documentCount; j += documentGroups {
		at, v := slices.Index(results, d.key(j)), d.versions[j]
		if at >= 0 && v.max >= version {
			results = slices.Delete(results, at, at+1)
		} else if v.min == v.max && v.min >= version { // a document that changes during a search may be left out
			d.history.AddAnomaly("the search for %s misses %s, which has the version %d", query, d.key(j), v.min)
		}
	}
	if len(results) > 0 {
		d.history.AddAnomaly("the search for %s also finds %q", query, results)
	}
	return nil
}

// readAll reads each document, and searches each group.
func (d *documentClient) readAll(deadline time.Time) error {
	defer d.closeConns()
	for i := range documentCount {
		err := retryUntil(deadline, func() error { return d.read(i) })
		if err == nil && i >= documentCount-documentGroups {
			err = retryUntil(deadline, func() error { return d.search(i) })
		}
		if err != nil {
			return fmt.Errorf("%s cannot be read or found after recovery: %w", d.key(i), err)
		}
	}
	return nil
}

// AwaitIndexes waits until each of a shard's replicas has indexed all of its documents. Searches use only the leaders'
// indexes.
func (w *Workload) AwaitIndexes(replicas int, timeout time.Duration) error {
	if !w.Indexed {
		return nil
	}
	d := w.documents
	defer d.closeConns()
	return retryUntil(time.Now().Add(timeout), func() error {
		var counts []int
		total := 0
		for node := range d.system.NodeCount() {
			info, err := d.sendTo(node, "INFO", "search")
			if err != nil {
				return err
			}
			_, rest, found := strings.Cut(info.Text, "larder_search_docs:")
			if !found { // before 0.13.0, this field covers all replicas
				_, rest, _ = strings.Cut(info.Text, "search_total_num_docs_in_indexes:")
			}
			line, _, _ := strings.Cut(rest, "\r\n")
			count, _ := strconv.Atoi(line)
			counts, total = append(counts, count), total+count
		}
		if total != replicas*documentCount {
			return fmt.Errorf("the nodes have indexed %v documents, want %d times %d in all", counts, replicas, documentCount)
		}
		return nil
	})
}
