package vector

import (
	"cmp"
	"math"
	"slices"
)

const (
	// maxFreshRows is the most rows that a rewrite or a split leaves in a partition. The free slots limit how often a
	// partition is rewritten.
	maxFreshRows = maxSlots * 7 / 8
	// bisectRounds limits the iterations of 2-means.
	bisectRounds = 5
	// splitNeighbors is the number of partitions around each half of a split whose rows may move into that half.
	splitNeighbors = 16
)

// bisect divides at least four rows in two by 2-means, and returns the side of each. Each side gets at least a quarter of
// the rows, even if all are equal.
func bisect(rows matrix) []int {
	var q probe
	var distances [2][]float64
	// Start from the mean and a fairly distant row, rather than from two extreme rows, which are often outliers.
	n := rows.len()
	q.setRow(rows.mean(nil))
	distances[0] = q.squaredDistances(nil, rows)
	order := make([]int, n)
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int { return cmp.Compare(distances[0][a], distances[0][b]) })
	q.setRow(rows.row(order[n*3/4]))
	distances[1] = q.squaredDistances(nil, rows)

	sides, margins := make([]int, n), make([]float64, n)
	for round := 0; ; round++ {
		cut := 0
		for i := range margins {
			margins[i] = distances[0][i] - distances[1][i]
			if margins[i] < 0 {
				cut++
			}
		}
		if round == 0 || cut == 0 {
			cut = n / 2
		}
		cut = min(max(cut, n/4), n-n/4)
		slices.SortFunc(order, func(a, b int) int { return cmp.Compare(margins[a], margins[b]) })
		changed := false
		for rank, i := range order {
			side := min(rank/cut, 1)
			changed = changed || sides[i] != side
			sides[i] = side
		}
		if !changed || round == bisectRounds {
			return sides
		}
		for side := range distances {
			q.setRow(rows.mean(func(i int) bool { return sides[i] == side }))
			distances[side] = q.squaredDistances(distances[side], rows)
		}
	}
}

// A half is one of the two partitions that a split is building.
type half struct {
	center row
	rows   matrix
}

// split replaces a partition with up to two that hold rows, whose locations must name the partition. Rows move out to
// partitions that are nearer, and in from neighbors that are farther. They only move to free slots, so a split never causes
// another.
func (w *Writer) split(a address, rows matrix) error {
	x := w.next
	if x.origin == nil {
		if err := w.chooseOrigin(rows); err != nil {
			return err
		}
	}
	id := x.partition(a).id
	if err := w.dropPartition(a); err != nil {
		return err
	}
	sides := bisect(rows)
	var halves [2]half
	for side := range halves {
		halves[side].center = rows.mean(func(i int) bool { return sides[i] == side })
		halves[side].rows = x.matrix(make([]byte, 0, maxFreshRows*rows.stride))
	}
	for i, side := range sides {
		if err := w.keepOrMove(rows.row(i), &halves[side]); err != nil {
			return err
		}
	}
	kept := halves[0].rows.len()
	if err := w.attractRows(&halves); err != nil {
		return err
	}
	if halves[0].rows.len() > 0 {
		if err := w.createPartition(id, halves[0].rows, func(i int) bool { return i < kept }); err != nil {
			return err
		}
	}
	if halves[1].rows.len() == 0 {
		return nil
	}
	return w.createPartition(w.newPartitionID(), halves[1].rows, nil)
}

// keepOrMove adds r to h, or to an existing partition whose center is nearer.
func (w *Writer) keepOrMove(r row, h *half) error {
	w.route(r)
	a, squared, ok := w.router.next()
	if ok && w.next.partition(a).slots < maxSlots && squared < w.probe.squaredDistanceTo(h.center) {
		return w.appendRow(a, r, squared)
	}
	h.rows.append(r)
	return nil
}

// attractRows moves rows from neighboring partitions into the halves, where their centers are nearer.
func (w *Writer) attractRows(halves *[2]half) error {
	var neighbors []uint32
	var probes [2]probe
	for side := range halves {
		probes[side].setRow(halves[side].center)
		w.route(halves[side].center)
		for range splitNeighbors {
			if a, _, ok := w.router.next(); ok && !slices.Contains(neighbors, w.next.partition(a).id) {
				neighbors = append(neighbors, w.next.partition(a).id)
			}
		}
	}
	var current []float64
	var distances [2][]float64
	for _, id := range neighbors {
		a, _ := w.find(id)
		p := w.next.partition(a)
		rows, _, err := w.loader.load(w.batch, p)
		if err != nil {
			return err
		}
		w.probe.setRow(w.next.center(a))
		current = w.probe.squaredDistances(current, rows)
		for side := range halves {
			distances[side] = probes[side].squaredDistances(distances[side], rows)
		}
		for i := range current {
			side := 0
			if distances[1][i] < distances[0][i] {
				side = 1
			}
			if h := &halves[side]; distances[side][i] < current[i] && !p.dead.has(i) && h.rows.len() < maxFreshRows {
				h.rows.append(rows.row(i))
				p = w.modify(a)
				p.dead.add(i)
			}
		}
		if p.live() == 0 {
			if err := w.dropPartition(a); err != nil {
				return err
			}
		}
	}
	return nil
}

// chooseOrigin sets the origin to the median of rows, which must be all rows of the index, and quantizes them again
// relative to it. Without an origin, a component that all vectors share would use up the range of the codes.
func (w *Writer) chooseOrigin(rows matrix) error {
	x := w.next
	x.origin = make([]float32, x.spec.Dim)
	column := make([]float64, rows.len())
	for d := range x.origin {
		for i := range column {
			column[i] = rows.trailer(i).scale() * float64(int8(rows.row(i)[d]))
		}
		slices.Sort(column)
		x.origin[d] = float32(min(max(column[len(column)/2], -math.MaxFloat32), math.MaxFloat32))
	}
	p := point{coords: make([]float64, x.spec.Dim)}
	for i := range rows.len() {
		r := rows.row(i)
		for d, offset := range x.origin {
			p.coords[d] = -float64(offset)
		}
		r.addTo(p.coords)
		p.maxError = r.trailer().maxError()
		p.zero = x.spec.Metric == Cosine && !slices.ContainsFunc(r.codes(), func(code byte) bool { return code != 0 })
		r.quantize(r.id(), &p)
	}
	return w.batch.Set(x.plainKey(originKey), appendOrigin(nil, x.origin), nil)
}
