package geo

import "math"

// Filter tests many points against one shape. Its results equal those of Shape.Distance, but it rules out most distant
// points without any trigonometric function.
type Filter struct {
	shape       Shape
	cosLatitude float64 // of the centre

	// Points that are certain to exceed one of these limits are ruled out. The limits are haversines: sin²(angle/2).
	maxHaversine     float64 // of the distance from the centre
	maxEastHaversine float64 // of the distance from the centre's meridian, at the point's latitude
}

// Filter returns a filter for the shape, whose centre must be on the map.
func (s *Shape) Filter() Filter {
	f := Filter{shape: *s, cosLatitude: cosine(float64(s.Centre.Latitude * radian)), maxHaversine: math.Inf(1)}
	if s.Box {
		f.maxEastHaversine = haversineAbove(s.Width / 2)
	} else if s.polygon == nil {
		f.Narrow(s.Radius)
	}
	return f
}

// Narrow allows the filter to rule out points that are more than the given number of metres from the centre.
func (f *Filter) Narrow(metres float64) { f.maxHaversine = min(f.maxHaversine, haversineAbove(metres)) }

// Distance is Shape.Distance for a point on the map.
func (f *Filter) Distance(p Point) (metres float64, within bool) {
	s := &f.shape
	north := math.Abs(float64(p.Latitude*radian) - float64(s.Centre.Latitude*radian))
	east := math.Abs(float64(p.Longitude*radian) - float64(s.Centre.Longitude*radian))
	// These are lower bounds of the terms of the haversine formula. A cosine changes by no more than its angle.
	u, v, cos := sineBelow(float64(north/2)), sineBelow(float64(east/2)), max(f.cosLatitude-north, 0)
	switch {
	case float64(u*u)+float64(f.cosLatitude*cos*v*v) > f.maxHaversine:
		return 0, false
	case s.polygon != nil:
	case !s.Box:
		metres = distanceFrom(s.Centre, f.cosLatitude, p)
		return metres, metres <= s.Radius
	case cos*cos*v*v > f.maxEastHaversine:
		return 0, false
	}
	return s.Distance(p)
}

// sineBelow returns a lower bound of the sine of x, which must be in [0, π].
func sineBelow(x float64) float64 { return max(x-float64(x*x*x*(1.0/6)), 0) }

// haversineAbove returns an upper bound of the haversine of a distance. Its margin exceeds all rounding errors by far.
func haversineAbove(metres float64) float64 {
	const relativeMargin, absoluteMargin = 1e-9, 1e-30
	half := metres / (2 * earthRadius) // at least its sine
	return float64(half*half*(1+relativeMargin)) + absoluteMargin
}
