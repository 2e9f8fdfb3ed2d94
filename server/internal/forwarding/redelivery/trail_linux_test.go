package redelivery

import (
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// The process ends during a send of two replies of ten bytes.
func TestReceiptTellsWhichRepliesWereSent(t *testing.T) {
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(ends[0])
	defer unix.Close(ends[1])
	output := make([]byte, 1<<20) // too large for a stack
	for _, size := range []int{0, 9, 10, 19, 20} {
		path := filepath.Join(t.TempDir(), "trail")
		o := openOutbox(t, path, "boot", 0, nil)
		first, second, sender := o.Issue(), o.Issue(), o.NewSender()
		receipt := sender.BeginSend()
		sender.MarkSending(first.Number, 10)
		sender.MarkSending(second.Number, 20)
		if n, errno := receipt.Write(ends[0], output[:size]); n != size || errno != 0 {
			t.Fatalf("wrote %d of %d bytes: %v", n, size, errno)
		}
		for _, random := range []uint64{1 << 40, 1 << 50} { // the first successor reuses the receipt
			next := openOutbox(t, path, "boot", random, nil)
			if a, b := isWithheld(next, first), isWithheld(next, second); a != (size < 10) || b != (size < 20) {
				t.Errorf("after %d bytes, the tickets are withheld: %t and %t", size, a, b)
			}
			if size >= 10 && !isUnknown(next, first) {
				t.Errorf("after %d bytes, the first ticket is not in doubt", size)
			}
			next.NewSender().BeginSend().Write(ends[0], output[:20-size])
		}
	}
}
