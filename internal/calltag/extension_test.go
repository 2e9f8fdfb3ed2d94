package calltag

import (
	"encoding/hex"
	"reflect"
	"testing"
)

var example = Extension{EndedLedger: 9, Tags: []Tag{
	{ID: ID{7, 1, 2}, RESP3: true},
	{ID: ID{7, 2, 300}, Command: 1, Blocked: true, Form: 2, Earlier: AppendReply(nil, 299, []byte(":1\r\n"))},
	{Command: 5, MessageID: 3, Messages: []Message{{true, []byte("c"), []byte("m")}}},
	{ID: ID{7, 1, 3}, Command: 6},
}}

const exampleBytes = "02080900000000000000" + "0136" + "000707000000000000000102" + "01990102ac0207ab02043a310d0a" +
	"04200300000000000000010101630" + "16d" + "010307000000000000000103"

func TestExtensionFormat(t *testing.T) {
	b := example.Append(nil)
	if got := hex.EncodeToString(b); got != exampleBytes {
		t.Errorf("got  %s\nwant %s", got, exampleBytes)
	}
	var x Extension
	unknownField := []byte{99, 2, 0, 0}
	if err := x.Decode(append(unknownField, b...)); err != nil || !reflect.DeepEqual(x, example) {
		t.Errorf("got %+v and error %v, want %+v", x, err, example)
	}
	for i := range x.Tags {
		one := Extension{Tags: x.Tags[i : i+1]}
		if size, bound := len(one.Append(nil)), x.Tags[i].SizeBound(); size > bound {
			t.Errorf("tag %d has %d bytes, and a bound of %d", i, size, bound)
		}
	}
}

func FuzzExtension(f *testing.F) {
	f.Add(example.Append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		var x, again Extension
		if x.Decode(b) != nil {
			return
		}
		if err := again.Decode(x.Append(nil)); err != nil || len(again.Tags) != len(x.Tags) {
			t.Errorf("got %d tags and error %v, want %d tags", len(again.Tags), err, len(x.Tags))
		}
	})
}
