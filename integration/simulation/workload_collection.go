package simulation

import (
	"fmt"
	"strconv"
	"time"

	"github.com/larder-db/larder/integration/history"
)

const (
	hugeDB  = 3
	hugeKey = "huge"
	// The fields exceed frontOnlyMemory together. They compress well, which keeps checkpoints and snapshots cheap.
	hugeFields      = 1100
	hugeFieldBytes  = 8 << 10
	hugeFieldsPerOp = 100
	hugeInterval    = 400 * time.Millisecond

	// hugeWriteScript sets the fields ARGV[1] to ARGV[2] to the version ARGV[3], with ARGV[4] bytes of padding.
	hugeWriteScript = `for i = tonumber(ARGV[1]), tonumber(ARGV[2]) do
		redis.call('HSET', KEYS[1], i, ARGV[3] .. ':' .. string.rep('x', ARGV[4]))
	end`
	// hugeReadScript returns the versions of the fields ARGV[1] to ARGV[2].
	hugeReadScript = `local versions = {}
	for i = tonumber(ARGV[1]), tonumber(ARGV[2]) do
		versions[#versions + 1] = string.match(redis.call('HGET', KEYS[1], i) or 'missing', '^%w+')
	end
	return versions`
)

// hugeCollection is a hash that is larger than the nodes' memory. Its client updates random fields.
type hugeCollection struct {
	owner *Run
	db    int

	acked   [hugeFields]string // the last acknowledged version of each field
	unknown map[[2]string]bool // the fields and versions of the writes whose outcome is unknown
}

func newHugeCollection(r *Run) workload {
	return &hugeCollection{owner: r, db: r.durableDB(hugeDB), unknown: map[[2]string]bool{}}
}

func hugeWrite(first, last int, version string) []string {
	return eval(hugeWriteScript, hugeKey, strconv.Itoa(first), strconv.Itoa(last), version, strconv.Itoa(hugeFieldBytes))
}

func (h *hugeCollection) setup() error {
	client := h.owner.source.newClient(h.db)
	defer client.close()
	err := h.owner.protect(h.db)
	for first := 0; first < hugeFields && err == nil; first += hugeFieldsPerOp {
		_, err = client.retry(hugeWrite(first, first+hugeFieldsPerOp-1, "0")...)
	}
	for i := range h.acked {
		h.acked[i] = "0"
	}
	return err
}

func (h *hugeCollection) run(stop <-chan struct{}) {
	client, rng, writes := h.owner.source.newClient(h.db), newRand(h.owner.Seed, "huge"), 0
	defer client.close()
	every(hugeInterval, stop, func() {
		writes++
		field, version := rng.IntN(hugeFields), strconv.Itoa(writes)
		command := hugeWrite(field, field, version)
		switch _, err := client.do(command...); h.owner.outcomeOf(command, err) {
		case history.OK:
			h.acked[field] = version
		case history.Unknown:
			h.unknown[[2]string{strconv.Itoa(field), version}] = true
		}
	})
}

func (h *hugeCollection) verify() error {
	err := h.verifyCopy(h.owner.source)
	clear(h.unknown)
	return err
}

func (h *hugeCollection) checkLiveness() error { return nil }

func (h *hugeCollection) verifyCopy(c *Cluster) error {
	client := c.newClient(h.db)
	defer client.close()
	for first := 0; first < hugeFields; first += hugeFieldsPerOp {
		reply, err := client.retry("EVAL_RO", hugeReadScript, "1", hugeKey, strconv.Itoa(first), strconv.Itoa(first+hugeFieldsPerOp-1))
		if err != nil {
			return err
		}
		for i, version := range reply.Elements {
			if field := first + i; h.unknown[[2]string{strconv.Itoa(field), version.Text}] {
				h.acked[field] = version.Text
			} else if version.Text != h.acked[field] {
				return fmt.Errorf("field %d of the huge collection has version %s, want %s", field, version.Text, h.acked[field])
			}
		}
	}
	return nil
}
