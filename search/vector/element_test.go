package vector

import (
	"math"
	"slices"
	"testing"
)

func TestDecode(t *testing.T) {
	for _, c := range []struct {
		typ  Type
		blob string
		want []float32 // nil for an error
	}{
		{Float32, "\x00\x00\x80\x3f\x00\x00\x20\xc0", []float32{1, -2.5}},
		{Float32, "\x00\x00\x80\x3f\x00\x00\xc0\x7f", nil},
		{Float32, "\x00\x00\x80\x3f", nil},
		{Float64, "\x00\x00\x00\x00\x00\x00\xf0\x3f\x00\x00\x00\x00\x00\x00\x04\xc0", []float32{1, -2.5}},
		{Float64, "\x00\x00\x00\x00\x00\x00\xf0\x3f\x00\x00\x00\x00\x00\x00\xe0\x7f", nil},
		{Float16, "\x00\x3c\x00\xc1", []float32{1, -2.5}},
		{Float16, "\x01\x00\xff\x7b", []float32{0x1p-24, 65504}},
		{Float16, "\x00\x3c\x00\xfc", nil},
		{BFloat16, "\x80\x3f\x20\xc0", []float32{1, -2.5}},
		{BFloat16, "\x80\x3f\x80\x7f", nil},
		{Int8, "\x7f\x80", []float32{127, -128}},
		{Uint8, "\x7f\x80", []float32{127, 128}},
	} {
		got, err := Spec{Type: c.typ, Dim: 2}.Decode(nil, []byte(c.blob))
		if !slices.Equal(got, c.want) || (err != nil) != (c.want == nil) {
			t.Errorf("%s %q: got %v, %v; want %v", TypeNames[c.typ], c.blob, got, err, c.want)
		}
	}
	want := []float32{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11}
	if got, err := (Spec{Dim: len(want)}).Decode(nil, appendOrigin(nil, want)); !slices.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

func TestDistance(t *testing.T) {
	const huge = 0x1p127
	for _, c := range []struct {
		a, b []float32
		want [3]float64 // by Metric
	}{
		{[]float32{3, 4}, []float32{4, 3}, [3]float64{2, -23, 0.04}},
		{[]float32{3, 4}, []float32{0, 0}, [3]float64{25, 1, 1}},
		{[]float32{0, 0}, []float32{0, 0}, [3]float64{0, 1, 1}},
		{[]float32{huge, huge}, []float32{huge, -huge}, [3]float64{0x1p256, 1, 1}},
		{[]float32{0x1p-140, 0}, []float32{-0x1p-140, 0}, [3]float64{0x1p-278, 1, 2}},
	} {
		for metric, want := range c.want {
			if got := (Spec{Metric: Metric(metric)}).Distance(c.a, c.b); !(math.Abs(got-want) <= 1e-12*math.Abs(want)) {
				t.Errorf("%s of %v and %v: got %v, want %v", MetricNames[metric], c.a, c.b, got, want)
			}
		}
	}
}
