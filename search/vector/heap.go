package vector

// A scored is an element of a minHeap. The meaning of ref is up to the heap's user.
type scored struct {
	score float64
	ref   uint64
}

const scoredBytes = 16

// A minHeap is a binary heap with the lowest score at index 0. Unlike container/heap, it makes no indirect calls.
type minHeap []scored

// init establishes the heap order.
func (h minHeap) init() {
	for i := len(h)/2 - 1; i >= 0; i-- {
		h.siftDown(i, h[i])
	}
}

func (h *minHeap) push(s scored) {
	*h = append(*h, s)
	items := *h
	i := len(items) - 1
	for ; i > 0 && s.score < items[(i-1)/2].score; i = (i - 1) / 2 {
		items[i] = items[(i-1)/2]
	}
	items[i] = s
}

func (h *minHeap) pop() scored {
	top, last := (*h)[0], (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	if len(*h) > 0 {
		h.siftDown(0, last)
	}
	return top
}

// siftDown replaces element i with s.
func (h minHeap) siftDown(i int, s scored) {
	for child := 2*i + 1; child < len(h); child = 2*i + 1 {
		if child+1 < len(h) && h[child+1].score < h[child].score {
			child++
		}
		if s.score <= h[child].score {
			break
		}
		h[i], i = h[child], child
	}
	h[i] = s
}

// keepLowest maintains the k lowest of the values that it is offered, in a heap of their negations. It returns the highest
// of those values and true, once there are k.
func (h *minHeap) keepLowest(k int, value float64) (kth float64, full bool) {
	if len(*h) < k {
		h.push(scored{score: -value})
	} else if -value > (*h)[0].score {
		h.siftDown(0, scored{score: -value})
	}
	return -(*h)[0].score, len(*h) == k
}
