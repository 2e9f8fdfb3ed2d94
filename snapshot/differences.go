package snapshot

import (
	"errors"
	"io"

	"github.com/larder-db/larder/engine/store"
)

// WriteHeader writes a valid stream that has the header and no records.
func (p *Pinned) WriteHeader(to io.Writer) error {
	w, err := NewWriter(to, p.header)
	if err == nil {
		_, err = w.Close()
	}
	return err
}

// Matches answers the summary of a store.PatchBatch.
func (p *Pinned) Matches(summary []byte) (bool, error) { return p.view.Matches(summary) }

// WriteDifferences writes a valid stream, with an empty header, of the answer to the query of a store.PatchBatch. If it
// finds corruption in the store, it ends the stream there and returns that error as damage.
func (p *Pinned) WriteDifferences(to io.Writer, query []byte) (damage, err error) {
	w, err := NewWriter(to, Header{})
	if err != nil {
		return nil, err
	}
	if err = p.view.Differences(query, w.Add); errors.Is(err, store.ErrCorrupt) {
		damage = err
	} else if err != nil {
		return nil, err
	}
	_, err = w.Close()
	return damage, err
}

// ReadDifferences adds the stream of WriteDifferences to a batch. If the stream fails, the records that passed their
// checksums are kept.
func ReadDifferences(from io.Reader, b *store.PatchBatch) error {
	r, err := NewReader(from)
	if err != nil {
		return err
	}
	defer r.Close()
	for {
		key, value, err := r.Next()
		if err == nil {
			err = b.Add(key, value)
		}
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// Meta returns the meta record of the checkpoint that the header describes.
func (h *Header) Meta() store.Meta {
	return store.Meta{Index: h.Index, Term: h.Term, Configuration: h.Configuration, ConfigurationIndex: h.ConfigurationIndex, State: h.State}
}
