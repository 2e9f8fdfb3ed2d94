package keyspace

import (
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/long"
)

func TestPrefixOf(t *testing.T) {
	for _, c := range []struct {
		name, separator string
		depth           int
		want            string
	}{
		{"a:b:c", ":", 1, "a:"}, {"a:b:c", ":", 2, "a:b:"}, {"a:b:c", ":", 5, "a:b:"}, {"abc", ":", 1, ""}, {"a::b:c", "::", 2, "a::"},
		{"a:" + strings.Repeat("b", maxPrefixLength) + ":c", ":", 2, "a:"},
	} {
		q := PrefixQuery{Separator: c.separator, Depth: c.depth}
		if got := string(q.prefixOf([]byte(c.name))); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func (h *testKeyspace) prefixes(samples int, seed uint64) Prefixes {
	h.t.Helper()
	p, err := h.MeasurePrefixes(0, PrefixQuery{":", 1, samples}, rand.New(rand.NewPCG(seed, 1)).Uint64, func() {})
	if err != nil {
		h.t.Fatal(err)
	}
	return p
}

func TestSmallDatabaseIsMeasuredExactly(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.putMany("page:", 600, Entry{Kind: value.String, Value: make([]byte, 300), Expire: 1 << 50})
	h.set("deleted:1", "v", 0)
	h.checkpoint()
	h.evictAll()
	h.del("deleted:1")
	h.set("unsaved", "v", 0)
	before, got := h.Stats(), h.prefixes(0, 1)
	unsaved := float64(front.DataBytes(len("unsaved"), 1, 0))
	want := Prefixes{List: []PrefixUsage{{"page:", 600, 0, float64(h.DatabaseSize(0).Bytes) - unsaved}, {"", 1, 1, unsaved}}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if after := h.Stats(); after.Entries != before.Entries {
		t.Errorf("the front had %d entries, and has %d", before.Entries, after.Entries)
	}
}

func TestPrefixesBeyondTheLimitAreUnattributed(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.write(func(tx *Tx) {
		for i := range maxSurveyedPrefixes + 100 {
			tx.Put(0, fmt.Append(nil, i, ":"), Entry{Kind: value.String, Value: []byte("v")})
		}
	})
	p := h.prefixes(MaxPrefixSamples, 1)
	total := p.Unattributed
	for _, u := range p.List {
		total += u.Bytes
	}
	if want := h.DatabaseSize(0).Bytes; len(p.List) != MaxPrefixes || int64(total) != want {
		t.Errorf("%d prefixes and the rest have %.0f bytes, want %d and %d", len(p.List), total, MaxPrefixes, want)
	}
}

func TestSampledPrefixesAreWithinFivePoints(t *testing.T) {
	long.Costly(t, "writes 100 MB")
	type kind struct {
		format      string
		keys, bytes int
	}
	for name, kinds := range map[string][]kind{
		"similar sizes":     {{"user:%d", 30_000, 100}, {"page:%d", 5000, 1000}, {"flag:%d", 20_000, 1}},
		"one hash tag":      {{"user:%d", 30_000, 100}, {"job:{queue}%d", 20_000, 100}},
		"rare heavy values": {{"user:%d", 50_000, 100}, {"image:%d", 100, 60_000}},
		"a few large keys":  {{"user:%d", 50_000, 100}, {"model:%d", 2, 2 << 20}, {"dump:%d", 1, 5 << 20}},
	} {
		t.Run(name, func(t *testing.T) {
			h := open(t, vfs.NewMem())
			defer h.close()
			want := map[string]float64{}
			for _, k := range kinds {
				before := h.DatabaseSize(0).Bytes
				h.write(func(tx *Tx) {
					for i := range k.keys {
						tx.Put(0, fmt.Appendf(nil, k.format, i), Entry{Kind: value.String, Value: make([]byte, k.bytes)})
					}
				})
				want[k.format[:strings.Index(k.format, ":")+1]] = float64(h.DatabaseSize(0).Bytes - before)
			}
			h.checkpoint()
			h.evictAll()
			for seed := range uint64(10) {
				p := h.prefixes(0, seed)
				got, total := map[string]float64{}, p.Unattributed
				for _, u := range p.List {
					got[u.Prefix], total = u.Bytes, total+u.Bytes
				}
				for prefix, bytes := range want {
					share := bytes / float64(h.DatabaseSize(0).Bytes)
					if !p.Estimated || math.Abs(got[prefix]/total-share) > 0.05 {
						t.Errorf("%s has %.3f of the bytes, but the result is %+v", prefix, share, p)
					}
				}
			}
		})
	}
}
