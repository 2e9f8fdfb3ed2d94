package vector

// This file has the shorthands that only tests use.

// Delete removes a vector, if it exists.
func (w *Writer) Delete(id uint32) error {
	_, err := w.Remove(id)
	return err
}

// Put inserts or replaces a vector.
func (w *Writer) Put(id uint32, v []float32) error {
	if err := w.base.spec.check(v); err != nil {
		return err
	}
	if err := w.Delete(id); err != nil {
		return err
	}
	return w.Add(id, v)
}
