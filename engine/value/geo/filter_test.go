package geo

import (
	"math"
	"math/rand/v2"
	"testing"
)

// TestFilterMatchesShape tests points on, just inside and just outside the edges of shapes of all sizes.
func TestFilterMatchesShape(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	near := func(x, limit float64) float64 {
		if random.IntN(8) == 0 {
			return x
		}
		return clamp(x+random.NormFloat64()*math.Pow(10, 3-10*random.Float64()), limit)
	}
	for range 20_000 {
		centre := Point{(2*random.Float64() - 1) * MaxLongitude, (2*random.Float64() - 1) * MaxLatitude}
		p := Point{near(centre.Longitude, MaxLongitude), near(centre.Latitude, MaxLatitude)}
		if random.IntN(8) == 0 {
			p.Longitude = -p.Longitude
		}
		distance, east := Distance(centre, p), Distance(p, Point{centre.Longitude, p.Latitude})
		for _, scale := range []float64{0, 0.5, 1 - 1e-15, 1, 2} {
			for _, s := range []Shape{
				{Centre: centre, Radius: distance * scale},
				{Centre: centre, Box: true, Width: 2 * east * scale, Height: 2 * meridianDistance(p.Latitude, centre.Latitude)},
			} {
				f := s.Filter()
				f.Narrow(distance)
				got, gotWithin := f.Distance(p)
				if want, within := s.Distance(p); gotWithin != within || within && got != want {
					t.Fatalf("%+v in %+v: got %v, %v, want %v, %v", p, s, got, gotWithin, want, within)
				}
			}
		}
	}
}
