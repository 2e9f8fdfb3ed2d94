package index

import "testing"

func TestRecordCacheSeparatesViews(t *testing.T) {
	c := newRecordCache(4 * recordSlotBytes)
	check := func(view uint64, id uint32, want string) {
		t.Helper()
		if got := string(c.get(nil, view, 1, id)); got != want {
			t.Errorf("view %d reads %q for ID %d, want %q", view, got, id, want)
		}
	}
	c.put(1, 1, 7, []byte("old"))
	check(1, 7, "old")
	check(1, 3, "") // the same slot

	c.invalidate(2, 1, 7)
	c.put(1, 1, 7, []byte("old"))
	check(2, 7, "")

	c.put(2, 1, 7, []byte("new"))
	check(1, 7, "")
	check(3, 7, "new")

	c.put(3, 1, 8, make([]byte, recordSlotBytes))
	check(3, 8, "")
}
