package aof

import "golang.org/x/sys/unix"

// reserve prepares an empty buffer for a record of n bytes. A buffer that is too large for the pool is mapped outside
// the Go heap, so that its memory is freed right after the write. For smaller records reserve does nothing.
func (b *buffers) reserve(n int) {
	if n <= maxPooled || n <= cap(b.bytes) {
		return
	}
	b.unmap()
	if mapped, err := unix.Mmap(-1, 0, n, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON); err == nil { // else append allocates
		b.mapped, b.bytes = mapped, mapped[:0]
	}
}

func (b *buffers) unmap() {
	if b.mapped != nil {
		_ = unix.Munmap(b.mapped) // fails only for memory that is not mapped
		b.mapped, b.bytes = nil, nil
	}
}
