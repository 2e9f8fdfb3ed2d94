package aggregate

import (
	"math"
	"strings"
)

const earthRadius = 6372797.560856 // in metres, as in Redis's GEO commands

// point is a position in radians.
type point struct{ longitude, latitude float64 }

// callGeoDistance returns the distance between two points in metres, rounded to centimetres, or NaN if the arguments are
// not two points. Each point is either one string "longitude,latitude" or two numbers.
func callGeoDistance(_ *evaluator, args []Value) (Value, error) {
	firstLength := len(args) / 2
	if _, isNumber := args[0].toNumber(); isNumber && len(args) == 3 {
		firstLength = 2
	}
	a, okA := parsePoint(args[:firstLength])
	b, okB := parsePoint(args[firstLength:])
	if !okA || !okB {
		return NumberValue(math.NaN()), nil
	}
	// The haversine formula.
	u, v := math.Sin((b.latitude-a.latitude)/2), math.Sin((b.longitude-a.longitude)/2)
	haversine := u*u + math.Cos(a.latitude)*math.Cos(b.latitude)*v*v
	metres := 2 * earthRadius * math.Asin(math.Sqrt(min(haversine, 1)))
	return NumberValue(math.Round(metres*100) / 100), nil
}

// parsePoint returns the point that one or two arguments describe. A space may replace the comma in a string.
func parsePoint(args []Value) (point, bool) {
	longitude, latitude := args[0], args[len(args)-1]
	if len(args) == 1 {
		s := strings.TrimSpace(args[0].Text)
		i := strings.IndexByte(s, ',')
		if i < 0 {
			i = strings.IndexByte(s, ' ')
		}
		if i < 0 {
			return point{}, false
		}
		longitude, latitude = StringValue(strings.TrimSpace(s[:i])), StringValue(strings.TrimSpace(s[i+1:]))
	}
	x, y, ok := toNumbers(longitude, latitude)
	return point{x * math.Pi / 180, y * math.Pi / 180}, ok
}
