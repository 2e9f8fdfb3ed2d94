package vector

import (
	"cmp"
	"slices"
)

// regroupNeighbors is the number of groups around a split group whose partitions are reassigned.
const regroupNeighbors = 32

// find returns the address of a partition in the next version.
func (w *Writer) find(id uint32) (address, bool) {
	groupIndex, ok := w.next.groupOf[id]
	if !ok {
		return address{}, false
	}
	partitions := w.next.groups[groupIndex].partitions
	return address{int(groupIndex), slices.IndexFunc(partitions, func(p partition) bool { return p.id == id })}, true
}

// ownGroup returns a group whose partitions are not shared with older versions.
func (w *Writer) ownGroup(i int) *group {
	g := w.next.groups[i]
	if g.version != w.next.version {
		g = &group{slices.Clone(g.partitions), g.centers, w.next.version, g.centersVersion}
		w.next.groups[i] = g
	}
	return g
}

// ownGroupAndCenters returns a group that shares nothing with older versions.
func (w *Writer) ownGroupAndCenters(i int) *group {
	g := w.ownGroup(i)
	if g.centersVersion != w.next.version {
		// Most callers go on to add a partition or two.
		g.centers.data = append(make([]byte, 0, len(g.centers.data)+2*g.centers.stride), g.centers.data...)
		g.centersVersion = w.next.version
	}
	return g
}

// modifyGroupCenters returns the centers of the groups, for a change to that of group i.
func (w *Writer) modifyGroupCenters(i int) *matrix {
	if !w.ownsCenters {
		w.next.centers, w.ownsCenters = w.next.centers.clone(), true
	}
	w.dirtyGroups[i] = struct{}{}
	return &w.next.centers
}

// modify returns a partition for the caller to change.
func (w *Writer) modify(a address) *partition {
	p := &w.ownGroup(a.group).partitions[a.index]
	w.dirtyPartitions[p.id] = struct{}{}
	return p
}

// attach adds a partition to a group.
func (w *Writer) attach(groupIndex int, p partition, center row) {
	g := w.ownGroupAndCenters(groupIndex)
	g.partitions = append(g.partitions, p)
	g.centers.append(center)
	w.next.groupOf[p.id] = int32(groupIndex)
	w.next.partitions++
	w.dirtyPartitions[p.id] = struct{}{}
}

// detach removes a partition from its group, whose last partition takes over the address.
func (w *Writer) detach(a address) partition {
	g := w.ownGroupAndCenters(a.group)
	p, last := g.partitions[a.index], len(g.partitions)-1
	g.partitions[a.index] = g.partitions[last]
	g.partitions = slices.Delete(g.partitions, last, last+1)
	g.centers.swapRemove(a.index)
	delete(w.next.groupOf, p.id)
	w.next.partitions--
	w.dirtyPartitions[p.id] = struct{}{}
	return p
}

func (w *Writer) moveToGroup(a address, groupIndex int) {
	center := slices.Clone(w.next.center(a))
	w.attach(groupIndex, w.detach(a), center)
}

// addGroup returns the index of a new, empty group.
func (w *Writer) addGroup(center row) int {
	x := w.next
	w.modifyGroupCenters(len(x.groups)).append(center)
	x.groups = append(x.groups, &group{centers: x.matrix(nil), version: x.version, centersVersion: x.version})
	return len(x.groups) - 1
}

// removeGroupIfEmpty gives the index of an empty group to the last group.
func (w *Writer) removeGroupIfEmpty(i int) {
	x := w.next
	if len(x.groups[i].partitions) > 0 {
		return
	}
	last := len(x.groups) - 1
	for _, p := range x.groups[last].partitions {
		x.groupOf[p.id] = int32(i)
		w.dirtyPartitions[p.id] = struct{}{}
	}
	x.groups[i] = x.groups[last]
	x.groups = slices.Delete(x.groups, last, last+1)
	w.modifyGroupCenters(i).swapRemove(i)
	w.dirtyGroups[last] = struct{}{}
}

func (w *Writer) recenterGroup(i int) {
	copy(w.modifyGroupCenters(i).row(i), w.next.groups[i].centers.mean(nil))
}

// groupDistances overwrites dst with the squared distance from r to each group's center.
func (w *Writer) groupDistances(dst []float64, r row) []float64 {
	w.probe.setRow(r)
	return w.probe.squaredDistances(dst, w.next.centers)
}

// addToNearestGroup adds a partition to the directory. It invalidates all addresses.
func (w *Writer) addToNearestGroup(p partition, center row) {
	if len(w.next.groups) == 0 {
		w.addGroup(center)
	}
	distances := w.groupDistances(nil, center)
	nearest := slices.Index(distances, slices.Min(distances))
	w.attach(nearest, p, center)
	if len(w.next.groups[nearest].partitions) > maxGroupSize {
		w.splitGroup(nearest)
	} else {
		w.recenterGroup(nearest)
	}
}

// splitGroup divides a group in two, and then runs one round of k-means on the groups around it.
func (w *Writer) splitGroup(i int) {
	x := w.next
	distances := w.groupDistances(nil, x.centers.row(i))
	sibling := w.addGroup(x.centers.row(i))
	for index, side := range slices.Backward(bisect(x.groups[i].centers)) {
		if side == 1 {
			w.moveToGroup(address{i, index}, sibling)
		}
	}
	w.recenterGroup(i)
	w.recenterGroup(sibling)

	neighbors := make([]int, len(distances))
	for n := range neighbors {
		neighbors[n] = n
	}
	slices.SortFunc(neighbors, func(a, b int) int { return cmp.Compare(distances[a], distances[b]) })
	w.regroup(append(neighbors[:min(len(neighbors), regroupNeighbors)], sibling))
}

// regroup moves each partition of the given groups to the nearest group, unless that would fill or empty a group.
func (w *Writer) regroup(groups []int) {
	x := w.next
	changed := map[int]struct{}{}
	var distances []float64
	for _, from := range groups {
		for index := len(x.groups[from].partitions) - 1; index >= 0 && len(x.groups[from].partitions) > 1; index-- {
			a := address{from, index}
			distances = w.groupDistances(distances, x.center(a))
			to := slices.Index(distances, slices.Min(distances))
			if distances[to] < distances[from] && len(x.groups[to].partitions) < maxGroupSize {
				w.moveToGroup(a, to)
				changed[from], changed[to] = struct{}{}, struct{}{}
			}
		}
	}
	for i := range changed {
		w.recenterGroup(i)
	}
}
