package main

import (
	"io"
	"testing"
)

func TestMutationsMatchTheCode(t *testing.T) {
	t.Chdir("../../../..")
	if err := (overlay{}).addMutations(io.Discard); err != nil {
		t.Error(err)
	}
}
