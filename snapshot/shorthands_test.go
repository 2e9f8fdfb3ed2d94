package snapshot

import (
	"io"
)

// This file has the accessors and shorthands that only tests use.

// NewCompactWriter begins a snapshot in the compact format (version 2), which older releases cannot read.
func NewCompactWriter(w io.Writer, h Header) (*Writer, error) { return newWriter(w, h, versionCompact) }
