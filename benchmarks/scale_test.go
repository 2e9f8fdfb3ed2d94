package main

import (
	"slices"
	"testing"
)

func TestScaleKeepsTheRatioOfMemoryToData(t *testing.T) {
	for _, c := range []struct {
		keys, valueSize int
		want            []int
	}{
		{60_000_000, 100, []int{960, 512, 128}},
		{6_000_000, 100, []int{96, 51, 13}},
		{8_000_000, 1000, []int{1121, 598, 149}},
		{200_000, 100, []int{minScaleMemoryMB}},
	} {
		o := scaleOptions{keys: c.keys, valueSize: c.valueSize, memory: "128,960,512", runs: scaleRuns()}
		if err := o.complete(false); err != nil || !slices.Equal(o.memoryMB, c.want) {
			t.Errorf("%d values of %d bytes: got %v MiB and error %v, want %v", c.keys, c.valueSize, o.memoryMB, err, c.want)
		}
	}
}

func TestScatteredKeysAreDistinct(t *testing.T) {
	var keys []string
	for i := range 5000 {
		keys = append(keys, string(scatteredKeyOf(i)), string(scatteredKeyOf(firstAbsentKey+i)))
	}
	if slices.Sort(keys); len(slices.Compact(keys)) != 10_000 || len(keys[9999]) != diskKeySize {
		t.Errorf("the keys repeat, or %q does not have %d bytes", keys[9999], diskKeySize)
	}
}
