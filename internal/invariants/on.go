//go:build lockorder

package invariants

// Enabled reports whether this build checks invariants.
const Enabled = true
