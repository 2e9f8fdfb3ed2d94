package keyspace

import (
	"fmt"
	"slices"
	"testing"
)

func TestDatabaseSetText(t *testing.T) {
	for text, want := range map[string]string{
		"0": "0", "3, 1,2": "1-3", "63-64,127": "63-64,127", "0-127": "0-127",
		"": "", "128": "", "-1": "", "2-1": "", "1,": "", "one": "", "1-2-3": "",
	} {
		if s, err := ParseDatabaseSet(text); s.String() != want || (err != nil) != (want == "") {
			t.Errorf("ParseDatabaseSet(%q) = %q, %v; want %q", text, s, err, want)
		}
	}
	s := DatabasesOf(70, 100)
	if got := slices.Collect(s.All()); !slices.Equal(got, []int{70, 100}) || s.First() != 70 || !s.Has(notesDB(70)) || s.Has(6) {
		t.Errorf("%v has the databases %v, and the first is %d", s, got, s.First())
	}
}

func TestPartition(t *testing.T) {
	got := fmt.Sprint(Partition([]DatabaseSet{DatabasesOf(1, 2), {}, DatabasesOf(2, 3), AllDatabases()}))
	if want := "[0,4-127 1 2 3]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
