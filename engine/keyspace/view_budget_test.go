package keyspace

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/front"
)

func TestExhaustedBudgetCapturesOnlyNamedKeys(t *testing.T) {
	var budget front.ViewBudget
	budget.SetMemory(1)
	budget.Charge(front.ViewUsage{Versions: front.MaxVersions(1)})
	h := open(t, vfs.NewMem())
	defer h.close()
	h.SetViewBudget(&budget)
	h.SetBudget(1 << 20) // without one, the view has no limit, and its versions are exempt
	capture := func(o DetachOptions) error {
		h.mu.Lock()
		c, err := h.CaptureLocked(o)
		h.mu.Unlock()
		if err != nil {
			return err
		}
		return c.Close()
	}
	h.set("key", "old", 0)
	err := h.DetachWhole(0, h.now, 1, nil, func(*Tx) {
		h.set("key", "new", 0) // its old version exhausts the budget
		for _, o := range []DetachOptions{{Whole: true}, {ListsKeys: true}} {
			if err := capture(o); !errors.Is(err, ErrViewLimit) {
				t.Errorf("capturing %+v returned %v, want ErrViewLimit", o, err)
			}
		}
		if err := capture(DetachOptions{Keys: []Key{{0, []byte("key")}}}); err != nil {
			t.Errorf("capturing one key: %v", err)
		}
	})
	if err := errors.Join(err, capture(DetachOptions{Whole: true})); err != nil {
		t.Errorf("after the view has ended: %v", err)
	}
}
