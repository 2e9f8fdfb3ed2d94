package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/internal/psync"
)

// In a cluster, a command without keys applies to a single node: FLUSHALL on one master leaves the keys of the other
// masters alone, and every master replicates the same function libraries. The importer runs such commands between two
// transactions, so they may be repeated after a crash.

// runOnAllNodes runs a keyless command from master m on every master of the target, retrying after temporary errors. If
// the source is a cluster, a flush deletes only the keys in m's slots. current is m's stage, and db the target's database.
func (h *worker) runOnAllNodes(abort context.Context, m *master, current *psync.Stage, db int, args [][]byte) error {
	name := strings.ToUpper(string(args[0]))
	do := func(address string, args [][]byte) error { return h.callNode(address, db, args) }
	switch name {
	case "FLUSHALL": // FLUSHALL would also delete the stages
		args = [][]byte{[]byte("FLUSHDB")}
	case "FLUSHDB":
	case "FUNCTION":
		if len(args) == 3 && strings.EqualFold(string(args[1]), "LOAD") {
			args = [][]byte{args[0], args[1], []byte("REPLACE"), args[2]}
		}
	default:
		return fmt.Errorf("%s is not supported in cluster mode", name)
	}
	if name != "FUNCTION" && m.layout != nil {
		do = func(address string, _ [][]byte) error { return h.deleteSlots(address, db, m, current) }
	}
	wasDone := func(refused ServerError) bool {
		text := strings.ToLower(string(refused))
		return name == "FUNCTION" && (strings.Contains(text, "already exists") || strings.Contains(text, "not found"))
	}
	for until := time.Now().Add(outageTimeout); ; {
		err := onStableSlots(h.currentSlots, func() error {
			for _, address := range h.target.masterAddresses() {
				var refused ServerError
				if err := do(address, args); err != nil && !(errors.As(err, &refused) && wasDone(refused)) {
					return err
				}
			}
			return nil
		})
		switch {
		case err == nil:
			return nil
		case errors.Is(err, errImportLost) || !isRetryable(err) || time.Now().After(until):
			return fmt.Errorf("%s: %w", name, err)
		}
		select {
		case <-time.After(retryDelay):
		case <-abort.Done():
			return err
		}
		h.refreshSlots(err)
	}
}

// errTargetMoved is a temporary error.
var errTargetMoved = errors.New("slots of the target keep moving to other nodes")

// onStableSlots calls do, which visits all masters of the target, with a fresh slot map. It returns errTargetMoved if the map has
// changed meanwhile. No MOVED reply corrects the map for keyless commands, which would miss the keys that have moved.
func onStableSlots(currentSlots func() ([]string, error), do func() error) error {
	before, err := currentSlots()
	if err != nil {
		return err
	}
	if err := do(); err != nil {
		return err
	}
	after, err := currentSlots()
	if err == nil && !slices.Equal(before, after) {
		return errTargetMoved
	}
	return err
}

// currentSlots refreshes and returns the slot map. It is nil for a standalone target.
func (t *Target) currentSlots() ([]string, error) {
	if !t.isCluster() {
		return nil, nil
	}
	err := t.refreshSlots()
	return t.slots(), err
}

// currentSlots is Target.currentSlots for concurrent workers.
func (h *worker) currentSlots() ([]string, error) {
	if !h.target.isCluster() {
		return nil, nil
	}
	h.refreshSem <- struct{}{}
	defer func() { <-h.refreshSem }()
	return h.target.currentSlots()
}

// callNode runs a command on one node and discards the reply.
func (h *worker) callNode(address string, db int, args [][]byte) error {
	return h.withConn(address, func(c *conn) error {
		if err := c.selectDB(db); err != nil {
			return err
		}
		_, err := c.call(args...)
		return err
	})
}

// withConn calls do with the worker's connection to a node, dialing it if necessary. Any error other than an error
// reply closes the connection.
func (h *worker) withConn(address string, do func(c *conn) error) (err error) {
	c := h.conns[address]
	if c == nil {
		if c, err = h.dialer.dial(address); err != nil {
			return err
		}
		h.conns[address] = c
	}
	err = do(c)
	var refused ServerError
	if err != nil && !errors.As(err, &refused) {
		_ = c.Close()
		delete(h.conns, address)
	}
	return err
}

// deleteSlots scans a node and deletes, in batches, the keys that belong to m's slots. No other client writes these
// keys during the import.
func (h *worker) deleteSlots(address string, db int, m *master, current *psync.Stage) error {
	return h.withConn(address, func(c *conn) error {
		for cursor := []byte("0"); ; {
			if err := c.selectDB(db); err != nil {
				return err
			}
			r, err := c.callStrings("SCAN", string(cursor), "COUNT", strconv.Itoa(maxPipelined))
			if err != nil {
				return err
			}
			next, keys, err := parseScanReply(r)
			if err != nil {
				return err
			}
			keys = slices.DeleteFunc(keys, func(key []byte) bool { return !m.ownsKey(key) })
			if len(keys) > 0 {
				if err := h.deleteKeys(c, db, keys, m, current); err != nil {
					return err
				}
			}
			if cursor = next; string(cursor) == "0" {
				return nil
			}
		}
	})
}

// deleteKeys deletes keys. On a standalone target it uses a transaction that runs only if m's stored stage still equals
// current, that is, if no other importer has advanced.
func (h *worker) deleteKeys(c *conn, db int, keys [][]byte, m *master, current *psync.Stage) error {
	isCluster := h.target.isCluster()
	var q commandBatch
	if !isCluster {
		found, err := c.watchStage(h.dialer.location, m.home)
		if err != nil {
			return err
		}
		if found == nil || found.Offset != current.Offset {
			return errImportLost
		}
		if err := c.selectDB(db); err != nil {
			return err
		}
		q.add([]byte("MULTI"))
	}
	for _, key := range keys {
		q.add([]byte("DEL"), key)
	}
	if !isCluster {
		q.add([]byte("EXEC"))
	}
	return c.callBatch(&q, func(_ int, r reply, refused ServerError) error {
		switch {
		case refused != "":
			return refused
		case r.null:
			return errWatchAborted
		}
		return nil
	})
}
