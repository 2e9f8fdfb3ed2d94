package aggregate

import (
	"cmp"
	"math"
)

// counter is COUNT.
type counter struct{ rows int }

func (c *counter) add(Value, Row, *run) int {
	c.rows++
	return 0
}

func (c *counter) result(*run) (Value, error) { return NumberValue(float64(c.rows)), nil }

// summer is SUM or AVG. Both are NaN for a group without numbers.
type summer struct {
	average    bool
	sum, count float64
}

func (s *summer) add(v Value, _ Row, _ *run) int {
	if f, ok := v.toNumber(); ok {
		s.sum += f
		s.count++
	}
	return 0
}

func (s *summer) result(*run) (Value, error) {
	switch {
	case s.count == 0:
		return NumberValue(math.NaN()), nil
	case s.average:
		return NumberValue(s.sum / s.count), nil
	}
	return NumberValue(s.sum), nil
}

// minimum is MIN. It is inf for a group without numbers.
type minimum struct{ smallest float64 }

func (m *minimum) add(v Value, _ Row, _ *run) int {
	if f, ok := v.toNumber(); ok && f < m.smallest {
		m.smallest = f
	}
	return 0
}

func (m *minimum) result(*run) (Value, error) { return NumberValue(m.smallest), nil }

// maximum is MAX. It is -inf for a group without numbers.
type maximum struct{ largest float64 }

func (m *maximum) add(v Value, _ Row, _ *run) int {
	if f, ok := v.toNumber(); ok && f > m.largest {
		m.largest = f
	}
	return 0
}

func (m *maximum) result(*run) (Value, error) { return NumberValue(m.largest), nil }

// elements returns the items of an array, or else v itself.
func elements(v Value) []Value {
	if v.Kind == Array {
		return v.Items
	}
	return []Value{v}
}

// deviation is STDDEV, the sample standard deviation, by Welford's method. It is 0 for fewer than two numbers.
type deviation struct {
	count, mean  float64
	sumOfSquares float64 // of the differences from the mean
}

func (d *deviation) add(v Value, _ Row, _ *run) int {
	for _, item := range elements(v) {
		if f, ok := item.toNumber(); ok {
			d.count++
			difference := f - d.mean
			d.mean += difference / d.count
			d.sumOfSquares += difference * (f - d.mean)
		}
	}
	return 0
}

func (d *deviation) result(*run) (Value, error) {
	if d.count < 2 {
		return NumberValue(0), nil
	}
	return NumberValue(math.Sqrt(d.sumOfSquares / (d.count - 1))), nil
}

const floatBytes = 8

// quantile is QUANTILE, by the nearest-rank method. It is NaN for a group without numbers.
type quantile struct {
	fraction float64
	numbers  []float64
}

func (q *quantile) add(v Value, _ Row, _ *run) int {
	before := cap(q.numbers)
	for _, item := range elements(v) {
		if f, ok := item.toNumber(); ok {
			q.numbers = append(q.numbers, f)
		}
	}
	return (cap(q.numbers) - before) * floatBytes
}

// result uses quickselect, which unlike a sort can check the deadline after each pass.
func (q *quantile) result(r *run) (Value, error) {
	numbers := q.numbers
	if len(numbers) == 0 {
		return NumberValue(math.NaN()), nil
	}
	index := max(int(math.Ceil(q.fraction*float64(len(numbers))))-1, 0)
	for {
		if err := r.tick(len(numbers) * floatBytes); err != nil {
			return Value{}, err
		}
		pivot := numbers[r.random.IntN(len(numbers))]
		start, end := partition(numbers, pivot)
		switch {
		case index < start:
			numbers = numbers[:start]
		case index >= end:
			numbers, index = numbers[end:], index-end
		default:
			return NumberValue(pivot), nil
		}
	}
}

// partition reorders numbers so that numbers[start:end] equal pivot, with smaller ones before and larger ones after.
func partition(numbers []float64, pivot float64) (start, end int) {
	end = len(numbers)
	for i := 0; i < end; {
		switch cmp.Compare(numbers[i], pivot) {
		case -1:
			numbers[i], numbers[start] = numbers[start], numbers[i]
			start++
			i++
		case 1:
			end--
			numbers[i], numbers[end] = numbers[end], numbers[i]
		default:
			i++
		}
	}
	return start, end
}
