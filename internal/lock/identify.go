//go:build lockorder

package lock

// identify returns the address of the runtime's descriptor of the calling goroutine. The address is unique among live goroutines,
// and does not change.
func identify() uintptr
