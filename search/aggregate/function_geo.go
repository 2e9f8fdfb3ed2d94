package aggregate

import (
	"math"
	"strings"

	"github.com/larder-db/larder/engine/value/geo"
)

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
	return NumberValue(math.Round(geo.Distance(a, b)*100) / 100), nil
}

// parsePoint returns the point that one or two arguments describe. A space may replace the comma in a string.
func parsePoint(args []Value) (geo.Point, bool) {
	longitude, latitude := args[0], args[len(args)-1]
	if len(args) == 1 {
		s := strings.TrimSpace(args[0].Text)
		i := strings.IndexByte(s, ',')
		if i < 0 {
			i = strings.IndexByte(s, ' ')
		}
		if i < 0 {
			return geo.Point{}, false
		}
		longitude, latitude = StringValue(strings.TrimSpace(s[:i])), StringValue(strings.TrimSpace(s[i+1:]))
	}
	x, y, ok := toNumbers(longitude, latitude)
	return geo.Point{Longitude: x, Latitude: y}, ok && math.Abs(x) <= 180 && math.Abs(y) <= 90
}
