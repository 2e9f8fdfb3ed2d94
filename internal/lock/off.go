//go:build !lockorder

package lock

import "sync"

// Checked reports whether this build checks the lock order.
const Checked = false

// Leaf is a mutex whose holder acquires no other lock.
type Leaf = sync.Mutex

// Shared is a leaf in a package-level variable.
type Shared = sync.Mutex

// Mutex is a mutex of class C.
type Mutex[C any] = sync.Mutex

// RWMutex is a reader/writer mutex of class C.
type RWMutex[C any] = sync.RWMutex

// Order declares the lock order of a package. It takes one value of each class, outermost first. Call it in the declaration of a
// package-level variable.
func Order(...any) struct{} { return struct{}{} }

// Simulate does nothing in this build.
func Simulate() {}
