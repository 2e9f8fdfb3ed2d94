package engine

import "github.com/larder-db/larder/engine/keyspace"

// TraceLoss makes Apply update the lost keys of s for entry and all later ones. e is a salvaged copy in which those keys
// are absent.
//
// Deprecated: Use keyspace.Salvage.Trace.
func (e *Engine) TraceLoss(s *keyspace.Salvage, entry []byte) error {
	s.Trace(e.keys)
	_, _, err := DecodeHeader(entry)
	return err
}
