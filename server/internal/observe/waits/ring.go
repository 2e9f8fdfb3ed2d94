package waits

// ring keeps the latest items, in no particular order.
type ring[T any] struct {
	items  []T
	oldest int
}

// add stores an item, in place of the oldest one if the ring has reached the limit.
func (r *ring[T]) add(item T, limit int) {
	if len(r.items) < limit {
		r.items = append(r.items, item)
		return
	}
	r.items[r.oldest] = item
	r.oldest = (r.oldest + 1) % limit
}
