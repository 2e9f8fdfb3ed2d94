package bounds

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
)

const (
	searchDim    = 384
	searchSchema = " ON HASH PREFIX 1 doc: SCHEMA body TEXT color TAG id TAG n NUMERIC v VECTOR HNSW 6 TYPE FLOAT32 DIM 384 DISTANCE_METRIC L2"
)

// searchVector returns a vector near one of 100 centers.
func searchVector(i int) string {
	center, noise := rand.New(rand.NewPCG(1, uint64(i%100))), rand.New(rand.NewPCG(2, uint64(i)))
	b := make([]byte, 0, 4*searchDim)
	for range searchDim {
		b = binary.LittleEndian.AppendUint32(b, math.Float32bits(center.Float32()+noise.Float32()/2))
	}
	return string(b)
}

// terms joins n terms, of which the first distinct ones differ.
func terms(n, distinct int, separator string) string {
	var b strings.Builder
	for i := range n {
		if i > 0 {
			b.WriteString(separator)
		}
		b.WriteString("w" + strconv.Itoa(i%distinct))
	}
	return b.String()
}

// loadDocuments writes n hashes of about 8 KB for searchSchema.
func (c *client) loadDocuments(t *testing.T, n int) {
	t.Helper()
	random := rand.New(rand.NewPCG(3, 4))
	var pipeline [][]string
	for i := range n {
		id, body := strconv.Itoa(i), "common"
		for range 20 {
			body += " w" + strconv.Itoa(random.IntN(50_000))
		}
		pipeline = append(pipeline, []string{
			"HSET", "doc:" + id, "body", body, "color", "c" + strconv.Itoa(i%10), "id", "t" + id, "n", id, "v", searchVector(i), "payload", randomText(i, 6400),
		})
		if len(pipeline) == 200 || i == n-1 {
			c.must(t, pipeline...)
			pipeline = nil
		}
	}
}

// awaitIndex waits until an index has caught up, and checks its number of documents.
func (c *client) awaitIndex(t *testing.T, index string, want int) {
	t.Helper()
	if got := c.do(t, "FT.SEARCH "+index+" * LIMIT 0 0"); got != strconv.Itoa(want) {
		t.Errorf("the index %s has %s documents, want %d", index, got, want)
	}
}
