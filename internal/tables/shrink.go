package tables

import "maps"

// minShrunkMap is the size up to which a map is not worth replacing.
const minShrunkMap = 64

// Peak is the largest size of a map since Delete has last replaced it.
type Peak int32

// Delete removes a key from a map. A Go map keeps the memory and the iteration time of its largest size, so Delete replaces one
// that has lost half of its entries. That takes constant time per deletion on average.
//
// A loop over the map may delete its current key. It continues in the old map, which misses later changes.
func Delete[K comparable, V any](m *map[K]V, peak *Peak, key K) {
	*peak = max(*peak, Peak(len(*m)))
	delete(*m, key)
	if *peak <= minShrunkMap || 2*len(*m) >= int(*peak) {
		return
	}
	smaller := make(map[K]V, len(*m))
	maps.Copy(smaller, *m)
	*m, *peak = smaller, 0
}
