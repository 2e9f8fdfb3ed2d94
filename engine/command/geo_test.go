package command

import (
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// Searches around random points, especially near the poles and the date line. The results, their order and their distances must match
// redis-server's.
func TestGeoSearchesAgainstRedis(t *testing.T) {
	o := newOracle(t)
	r := rand.New(rand.NewPCG(5, 6))
	number := func(f float64) string { return strconv.FormatFloat(f, 'f', r.IntN(8), 64) }
	randomPoint := func() (longitude, latitude string) {
		switch r.IntN(4) {
		case 0:
			return number(179.9 - r.Float64()*360*float64(r.IntN(2))*0.9994), number(r.Float64()*170 - 85)
		case 1:
			return number(r.Float64()*360 - 180), number(84.9 - 169.8*float64(r.IntN(2)))
		case 2:
			return number(r.Float64()), number(r.Float64())
		}
		return number(r.Float64()*359 - 179.5), number(r.Float64()*170 - 85)
	}
	for i := range 400 {
		longitude, latitude := randomPoint()
		o.Do("GEOADD", "g", longitude, latitude, "m"+strconv.Itoa(i))
	}
	units := []string{"m", "km", "mi", "ft"}
	for range long.Or(1200, 400) {
		args := []string{"GEOSEARCH", "g", "FROMMEMBER", "m" + strconv.Itoa(r.IntN(400))}
		if r.IntN(2) == 0 {
			longitude, latitude := randomPoint()
			args = []string{"GEOSEARCH", "g", "FROMLONLAT", longitude, latitude}
		}
		length := func() string { return number(r.ExpFloat64() * []float64{1, 1000, 100000, 10000000}[r.IntN(4)]) }
		if r.IntN(2) == 0 {
			args = append(args, "BYRADIUS", length(), units[r.IntN(4)])
		} else {
			args = append(args, "BYBOX", length(), length(), units[r.IntN(4)])
		}
		switch r.IntN(4) {
		case 0:
			args = append(args, "ASC")
		case 1:
			args = append(args, "COUNT", strconv.Itoa(1+r.IntN(20)), "ANY")
		}
		o.Do(append(args, "WITHDIST", "WITHCOORD")...)
		if t.Failed() {
			return
		}
	}
}
