package governor

import "testing"

func TestLargestTablesShedFirst(t *testing.T) {
	for _, c := range []struct {
		sizes []int64
		want  int64
	}{
		{nil, 100},
		{[]int64{10, 0, 30}, 90},
		{[]int64{100, 0}, 100},
		{[]int64{100, 10, 0}, 90},
		{[]int64{80, 10, 60}, 45},
	} {
		if got := TableLimit(100, c.sizes); got != c.want {
			t.Errorf("tables of %v bytes get the limit %d, want %d", c.sizes, got, c.want)
		}
	}
}

func TestTablesShedAtTheMinimumOfTheFronts(t *testing.T) {
	const mb = 1 << 20
	for _, c := range []struct {
		allInMemory bool
		wantFronts  int64
	}{{false, MinFront}, {true, 600 * mb}} {
		b := TableBudget{MaxMemory: 1000 * mb, Fronts: 800 * mb, AllInMemory: c.allInMemory, Data: 600 * mb, Fixed: 50 * mb}
		if got := b.Fronts - ConnectionCharge(b.MaxMemory, b.Fixed+b.Room()); got < c.wantFronts || got > c.wantFronts+2 {
			t.Errorf("%+v leaves %d bytes to the fronts, want %d", b, got, c.wantFronts)
		}
		b.Fixed = 2000 * mb
		if got := b.Room(); got != minTableRoom {
			t.Errorf("%+v leaves %d bytes to the tables, want %d", b, got, minTableRoom)
		}
	}
}

func TestTablesThatCanShedDisplaceNoDataInMemory(t *testing.T) {
	const mb = 1 << 20
	b := TableBudget{MaxMemory: 64 * mb, Fronts: 52 * mb, AllInMemory: true, Data: 50 * mb}
	if heap, fronts := b.Charges(20 * mb); heap == 0 || fronts != 0 {
		t.Errorf("the tables are charged %d bytes of heap, %d of them to the fronts; want some, and none", heap, fronts)
	}
	b.AllInMemory = false
	if heap, fronts := b.Charges(20 * mb); fronts == 0 || fronts != heap {
		t.Errorf("with overflow, the tables are charged %d bytes of heap, %d of them to the fronts; want all", heap, fronts)
	}
}
