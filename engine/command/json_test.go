package command

import "testing"

func TestJSON(t *testing.T) { testDocumentedAt(t, "json.txt", 1_700_000_000_000) }
