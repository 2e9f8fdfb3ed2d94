//go:build lockorder && replay

package lock

// The simulator's deterministic runtime needs no call of Simulate.
func init() { skipsCallers = true }
