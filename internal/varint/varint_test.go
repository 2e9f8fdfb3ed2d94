package varint

import (
	"math"
	"testing"
)

const encoded = "\x00\xac\x02\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x03key\x00" + "\x02\x01\x00\x00\x00\x00\x00\x00"

func TestEncoding(t *testing.T) {
	got := AppendBytes(AppendBytes(Append(nil, 0, 300, math.MaxUint64), "key"), []byte{})
	if want := encoded[:len(encoded)-8]; string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDecoderFailsOnEveryPrefix(t *testing.T) {
	for length := range len(encoded) + 1 {
		d := Decoder{Rest: []byte(encoded[:length])}
		got := [...]any{d.Uvarint(), d.Uvarint(), d.Uvarint(), string(d.Bytes()), string(d.Bytes()), d.Uint64()}
		if d.Failed != (length < len(encoded)) || d.More() {
			t.Errorf("%d of %d bytes: the decoder ends as %+v", length, len(encoded), d)
		}
		if want := [...]any{uint64(0), uint64(300), uint64(math.MaxUint64), "key", "", uint64(258)}; !d.Failed && got != want {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}
