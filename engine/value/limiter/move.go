package limiter

// Move returns a state whose points in time are later by the given milliseconds, for a clock that is set to another time.
// Windows stay aligned to the Unix epoch, so they move by whole windows or slices.
func Move(state []byte, by int64) ([]byte, error) {
	all, err := decode(state)
	if err != nil {
		return nil, err
	}
	moved := []byte(magic)
	for _, r := range all {
		switch r.kind {
		case Bucket:
			r.at = max(r.at+by, 0)
		case Fixed:
			r.at = max(r.at+by/r.every, 0)
		case Window:
			slices := max(by/r.sliceLength(), -r.window[len(r.window)-1].index)
			for i := range r.window {
				r.window[i].index += slices
			}
		}
		moved = r.appendTo(moved)
	}
	return moved, nil
}
