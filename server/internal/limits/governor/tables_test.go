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

func TestTablesLeaveTheDataItsMemory(t *testing.T) {
	const mb = 1 << 20
	for _, c := range []struct {
		name                              string
		allInMemory                       bool
		data, fixed, transient, sheddable int64
		wantFronts, wantRoom              int64
	}{
		{name: "free memory", data: 100, sheddable: 2000, wantFronts: 300, wantRoom: 353},
		{name: "full front", data: 800, sheddable: 2000, wantFronts: 700, wantRoom: 86},
		{name: "small tables", data: 800, sheddable: 10, wantFronts: 800, wantRoom: 86},
		{name: "transaction", data: 800, transient: 180, sheddable: 2000, wantFronts: 490, wantRoom: 46},
		{name: "in memory", allInMemory: true, data: 600, sheddable: 2000, wantFronts: 800, wantRoom: 153},
		{name: "transaction in memory", allInMemory: true, data: 600, transient: 300, wantFronts: 800, wantRoom: 8},
		{name: "connections in memory", allInMemory: true, data: 600, fixed: 100, wantFronts: 680, wantRoom: 53},
	} {
		b := TableBudget{MaxMemory: 960 * mb, Fronts: 800 * mb, AllInMemory: c.allInMemory, Data: c.data * mb, Fixed: c.fixed * mb, Transient: c.transient * mb}
		heap, charge := b.Charges(c.sheddable * mb)
		if fronts, room := (b.Fronts-charge)/mb, b.Room()/mb; fronts != c.wantFronts || room != c.wantRoom {
			t.Errorf("%s: the fronts get %d MB and the tables %d, want %d and %d", c.name, fronts, room, c.wantFronts, c.wantRoom)
		}
		if want := ConnectionCharge(b.MaxMemory, b.Fixed+b.Transient+min(c.sheddable*mb, b.Room())); heap != want {
			t.Errorf("%s: the heap may grow by %d bytes, want %d", c.name, heap, want)
		}
	}
}

func TestGrowingDataTakesItsMemoryBack(t *testing.T) {
	b := TableBudget{MaxMemory: 64 << 20, Fronts: 52 << 20}
	for range 4 {
		_, charge := b.Charges(1 << 30)
		b.Data = b.Fronts - charge
	}
	if want := b.Fronts - b.Fronts/tableShareDivisor; b.Data < want {
		t.Errorf("the data has %d bytes, want %d", b.Data, want)
	}
}
