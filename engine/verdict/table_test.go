package verdict

import (
	"slices"
	"testing"
)

func TestTableKeepsTheFirstVerdict(t *testing.T) {
	finish := Logged{Verdict{ID{Index: 5}, 0}, 7}
	lateStop := Logged{Verdict{ID{Index: 5}, 30}, 8}
	secondStop := Logged{Verdict{ID{Index: 5, Script: 1}, 40}, 9}
	var table Table
	for _, v := range []Logged{lateStop, secondStop, finish, secondStop} {
		table.Add(v)
	}
	if got, _ := table.Find(finish.ID); got != finish {
		t.Errorf("Find returns %v, want %v", got, finish)
	}
	stops := table.Stops(5)
	if want := []Verdict{secondStop.Verdict}; !slices.Equal(stops, want) {
		t.Errorf("Stops returns %v, want %v", stops, want)
	}
	if got := decodeFields(AppendFields([]byte{1, 2, 0, 0}, stops)); !slices.Equal(got, stops) {
		t.Errorf("an extension holds %v, want %v", got, stops)
	}
	if got, want := table.DeleteFrom(8), []Logged{lateStop, secondStop}; !slices.Equal(got, want) {
		t.Errorf("DeleteFrom returns %v, want %v", got, want)
	}
	if got, ok := table.Find(secondStop.ID); ok {
		t.Errorf("Find returns the deleted %v", got)
	}
	table.DeleteBelow(6)
	if got, ok := table.Find(finish.ID); ok {
		t.Errorf("Find returns %v, whose entry has left the log", got)
	}
}
