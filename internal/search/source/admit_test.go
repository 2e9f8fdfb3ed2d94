package source

import (
	"errors"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/search/budget"
)

func TestQueriesTakeTurnsForHugeDocuments(t *testing.T) {
	mustAdmit := func(size int64, b *budget.Budget) func() {
		t.Helper()
		release, err := admit(size, b)
		if err != nil {
			t.Fatal(err)
		}
		return release
	}
	release := mustAdmit(hugeBytes+1, new(budget.Budget))
	mustAdmit(hugeBytes, new(budget.Budget))()
	mustAdmit(hugeBytes+1, nil)()
	if _, err := admit(hugeBytes+1, budget.New(nil, time.Now().Add(time.Millisecond), nil)); !errors.Is(err, budget.ErrTimeout) {
		t.Errorf("a second query got %v, want a timeout", err)
	}
	release()
	mustAdmit(hugeBytes+1, new(budget.Budget))()
}
