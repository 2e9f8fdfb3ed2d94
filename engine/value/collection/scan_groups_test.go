package collection

import (
	"strconv"
	"testing"
)

// groupingHome puts the members into 64 groups.
type groupingHome struct{ *memHome }

func (groupingHome) CursorGroupBits() uint { return 56 }

func TestScanEndsBetweenGroups(t *testing.T) {
	const members = 1000
	var h Hash
	h.Open(groupingHome{newMemHome(t)})
	for i := range members {
		h.Set([]byte(strconv.Itoa(i)), []byte("v"))
	}
	seen, visits, pages := map[string]bool{}, 0, 0
	for cursor := uint64(0); pages == 0 || cursor != 0; pages++ {
		cursor = h.Scan(cursor, 1, func(field, _ []byte) { seen[string(field)], visits = true, visits+1 })
		if cursor<<8 != 0 {
			t.Fatalf("the cursor %x is inside a group", cursor)
		}
	}
	if len(seen) != members || visits != members || pages != 64 {
		t.Errorf("%d fields in %d visits and %d pages, want %d fields once each in 64 pages", len(seen), visits, pages, members)
	}
}
