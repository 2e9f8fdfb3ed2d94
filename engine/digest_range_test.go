package engine

import (
	"errors"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
)

// compareRanges fails unless two keyspaces have the same range digests, as scrubbing requires of replicas.
func compareRanges(t *testing.T, a, b *keyspace.Keyspace, what string) {
	t.Helper()
	for at, more := a.NextDigestPosition(keyspace.DigestPosition{}); more; at, more = a.NextDigestPosition(at) {
		var digests [2]keyspace.RangeDigest
		for i, keys := range []*keyspace.Keyspace{a, b} {
			c, err := keys.CaptureRange(at)
			if err == nil {
				digests[i], err = c.Digest()
				err = errors.Join(err, c.Close())
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		end := digests[0].End
		if digests[1].End.Compare(end) < 0 {
			end = digests[1].End
		}
		if x, y := digests[0].Before(end, at.Space), digests[1].Before(end, at.Space); x != y || end.Compare(at) <= 0 {
			t.Fatalf("after %s: the range from %+v to %+v has the digests %x and %x", what, at, end, x, y)
		}
		at = end
	}
}
