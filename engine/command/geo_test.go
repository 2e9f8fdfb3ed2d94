package command

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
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

// TestGeoCountKeepsTheOrder checks that COUNT returns the start of the full result, also among members at equal distances.
func TestGeoCountKeepsTheOrder(t *testing.T) {
	s := newSpace(t)
	run := func(format string, values ...any) []byte {
		args, w := bytes.Fields(fmt.Appendf(nil, format, values...)), &respWriter{proto: 2}
		s.write(1, 0, func(tx *keyspace.Tx) { Lookup(args[0]).Run(tx, args, w) })
		return w.out
	}
	r := rand.New(rand.NewPCG(7, 8))
	for i := range 600 {
		run("GEOADD g %.2f %.2f m%d", 13+r.Float64()/10, 52+r.Float64()/10, i)
	}
	for _, search := range []string{"BYRADIUS 6 km ASC", "BYRADIUS 6 km DESC", "BYBOX 8 9 km ASC", "BYBOX 8 9 km DESC"} {
		_, all, _ := bytes.Cut(run("GEOSEARCH g FROMLONLAT 13.05 52.05 %s", search), []byte("\r\n"))
		for _, count := range []int{1, 2, 7, 50, maxShortlist, maxShortlist + 1} {
			got := run("GEOSEARCH g FROMLONLAT 13.05 52.05 %s COUNT %d", search, count)
			if members, ok := bytes.CutPrefix(got, fmt.Appendf(nil, "*%d\r\n", count)); !ok || !bytes.HasPrefix(all, members) {
				t.Errorf("%s COUNT %d: got %q, want the start of %q", search, count, got, all)
			}
		}
	}
}
