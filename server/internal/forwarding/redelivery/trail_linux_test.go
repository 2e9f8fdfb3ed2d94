package redelivery

import (
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// The process ends during a send of two replies of ten bytes, in two system calls.
func TestReceiptTellsWhichRepliesWereSent(t *testing.T) {
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(ends[0])
	defer unix.Close(ends[1])
	output := make([]byte, 1<<20) // too large for a stack
	for _, writes := range [][]int{{}, {9}, {10}, {9, 1}, {10, 9}, {15, 5}} {
		path, total := filepath.Join(t.TempDir(), "trail"), 0
		o := openOutbox(t, path, "boot", 0, nil)
		o.NewSender()
		first, second, sender := o.Issue(), o.Issue(), o.NewSender()
		receipt := o.BeginSend(sender)
		o.MarkSending(first, sender, 10)
		o.MarkSending(second, sender, 20)
		for _, size := range writes {
			if n, errno := receipt.Write(ends[0], output[:size]); n != size || errno != 0 {
				t.Fatalf("wrote %d of %d bytes: %v", n, size, errno)
			}
			total += size
		}
		for _, random := range []uint64{1 << 40, 1 << 50} { // the first successor reuses the receipt
			next := openOutbox(t, path, "boot", random, nil)
			if a, b := isWithheld(next, first), isWithheld(next, second); a != (total < 10) || b != (total < 20) {
				t.Errorf("after the writes %v, the tickets are withheld: %t and %t", writes, a, b)
			}
			next.BeginSend(sender).Set(uint64(20 - total))
		}
	}
}
