package source

import (
	"errors"
	"testing"
	"time"

	"github.com/larder-db/larder/search/budget"
)

func TestQueriesTakeTurnsForHugeDocuments(t *testing.T) {
	first, second, indexer := turn{budget: new(budget.Budget)}, turn{budget: new(budget.Budget)}, turn{}
	defer first.release()
	defer second.release()
	check := func(name string, q *turn, size int64, want bool) {
		t.Helper()
		if got := q.tryAcquire(size); got != want {
			t.Fatalf("%s: tryAcquire(%d) = %t, want %t", name, size, got, want)
		}
	}
	check("first query", &first, hugeBytes+1, true)
	check("first query, after its document has shrunk", &first, hugeBytes, true)
	check("indexer", &indexer, hugeBytes+1, true)
	check("second query", &second, hugeBytes, true)
	check("second query, after its document has grown", &second, hugeBytes+1, false)
	if len(largeReads) != 0 {
		t.Errorf("a waiting query holds %d turns for large documents, want none", len(largeReads))
	}
	late := turn{budget: budget.New(nil, time.Now().Add(time.Millisecond), nil)}
	if err := late.acquire(hugeBytes + 1); !errors.Is(err, budget.ErrTimeout) {
		t.Errorf("a query with a deadline got %v, want a timeout", err)
	}
	first.release()
	if err := second.acquire(hugeBytes + 1); err != nil {
		t.Fatal(err)
	}
	check("second query, after its wait", &second, hugeBytes+1, true)
}
