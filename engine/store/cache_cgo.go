//go:build cgo

package store

// CacheOnHeap reports whether the blocks of a Cache are on the Go heap. With cgo, Pebble allocates them with malloc.
const CacheOnHeap = false
