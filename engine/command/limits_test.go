package command

import "testing"

// TestLimits compares replies with the documented ones.
func TestLimits(t *testing.T) { testDocumentedAt(t, "limits.txt", 1_700_000_000_000) }
