package transport

import (
	"golang.org/x/sys/unix"

	"github.com/larder-db/larder/internal/sys/nonblock"
)

// send makes one system call that writes b, which begins at an offset in the stream to which watched refers. It marks the replies
// that end within b, and removes those that the kernel has taken.
func (s *socket) send(b []byte, offset uint64, watched *watchedReplies) (n int, errno unix.Errno) {
	within := watched.upTo(offset + uint64(len(b)))
	if len(within) == 0 {
		return nonblock.Write(s.sysfd, b)
	}
	w := s.c.sendWatcher
	receipt := w.BeginSend()
	for _, r := range within {
		if receipt != nil {
			w.MarkSending(r.id, r.end-offset)
		} else {
			w.MarkInDoubt(r.id)
		}
	}
	n, errno = receipt.Write(s.sysfd, b)
	taken := offset + uint64(n)
	// A socket that is closed with unread input discards what it has not transmitted. A Unix socket holds nothing back.
	heldBack, _ := untransmittedInKernel(s.sysfd)
	for _, r := range within {
		switch {
		case r.end+heldBack <= taken:
			w.MarkSent(r.id)
		case r.end <= taken, errno == unix.EFAULT: // see nonblock.Receipt.Write
			w.MarkInDoubt(r.id)
		default:
			w.MarkUnsent(r.id)
		}
	}
	watched.drop(len(within.upTo(taken)))
	return n, errno
}
