package command

import (
	"strings"
	"testing"
)

func TestBloomFilters(t *testing.T) { testDocumentedAt(t, "bloom.txt", 1_700_000_000_000) }

func TestCountMinSketches(t *testing.T) { testDocumentedAt(t, "countmin.txt", 1_700_000_000_000) }

func TestQueues(t *testing.T) { testDocumentedAt(t, "queues.txt", 1_700_000_000_000) }

func TestMoves(t *testing.T) { testDocumentedAt(t, "moves.txt", 1_700_000_000_000) }

func TestDeadlinesOfMembers(t *testing.T) { testDocumentedAt(t, "sets.txt", 1_700_000_000_000) }

func TestBless(t *testing.T) { testDocumentedAt(t, "bless.txt", 1_700_000_000_000) }

func TestBitOffsets(t *testing.T) { testDocumentedAt(t, "offsets.txt", 1_700_000_000_000) }

func TestTDigests(t *testing.T) { testDocumentedAt(t, "tdigest.txt", 1_700_000_000_000) }

func TestTopItems(t *testing.T) { testDocumentedAt(t, "topk.txt", 1_700_000_000_000) }

func TestCuckooFilters(t *testing.T) { testDocumentedAt(t, "cuckoo.txt", 1_700_000_000_000) }

// Redis 8.12 writes version 1 of the type, which includes the cell size. Larder writes that version only if cells are not 4 bytes long.
func TestSketchPayloads(t *testing.T) {
	const name = "\x07\x81\x08\xc4\xa4\xf9\x36\x0f\x10" // a module's value, and "CMSk-TYPE"
	const head = "\x02\x01\x02\x01\x02\x07"             // width 1, depth 1, sum 7
	old := name + "\x00" + head + "\x05\x04\x07\x00\x00\x00\x00"
	small := name + "\x01" + head + "\x02\x02\x05\x02\x07\x00\x00"
	for payload, dumped := range map[string]string{
		old:   old,
		small: small,
		name + "\x01" + head + "\x02\x04\x05\x04\x07\x00\x00\x00\x00": old,
		name + "\x01" + head + "\x02\x03\x05\x03\x07\x00\x00\x00":     "",
	} {
		o := newStandaloneOracle(t, 2)
		if got := o.Ours("RESTORE", "k", "0", withFooter([]byte(payload))); (got == "+OK\r\n") != (dumped != "") {
			t.Errorf("RESTORE %q: %q", payload, got)
		}
		if got := o.Ours("DUMP", "k"); !strings.Contains(got, dumped) {
			t.Errorf("%q is dumped as %q", payload, got)
		}
	}
}
