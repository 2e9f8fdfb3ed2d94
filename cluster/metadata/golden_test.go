package metadata

import (
	"bytes"
	"encoding/json"
	"os"
	"testing"
)

// The files in testdata have a value for every field that the previous release stores or sends.

func readGolden(t *testing.T, name string) []byte {
	t.Helper()
	text, err := os.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return bytes.TrimSpace(text)
}

func TestStoredJSONOfThePreviousRelease(t *testing.T) {
	want := readGolden(t, "cluster.json")
	var d Cluster
	if err := DecodeStrictly(want, &d); err != nil {
		t.Fatal(err)
	}
	if got, err := json.Marshal(d); err != nil || !bytes.Equal(got, want) {
		t.Errorf("got %s, %v\nwant %s", got, err, want)
	}
}

func TestOpsOfThePreviousRelease(t *testing.T) {
	for want := range bytes.SplitSeq(readGolden(t, "ops.jsonl"), []byte("\n")) {
		o, err := DecodeOp(want)
		if err != nil {
			t.Errorf("%s: %v", want, err)
			continue
		}
		if got, err := EncodeOp(o); err != nil || !bytes.Equal(got, want) {
			t.Errorf("got %s, %v\nwant %s", got, err, want)
		}
	}
}
