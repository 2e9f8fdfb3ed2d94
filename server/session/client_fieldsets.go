package session

// Prepare defines or replaces a fieldset of HIMPORT. It returns an error text, or "" on success.
func (c Client) Prepare(name []byte, fields [][]byte) string {
	return c.s.fieldsets.Prepare(name, fields, &c.s.host.fieldsetMemory)
}

// DiscardFieldset removes a fieldset and reports whether it existed.
func (c Client) DiscardFieldset(name []byte) bool { return c.s.fieldsets.Discard(name) }

// DiscardFieldsets removes all fieldsets and returns their number.
func (c Client) DiscardFieldsets() int { return c.s.fieldsets.Clear() }
