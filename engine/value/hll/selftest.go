package hll

import (
	"encoding/binary"
	"fmt"
)

// SelfTest implements PFSELFTEST. It adds a known number of elements to a sketch, and returns an error if an estimate is off by
// more than 5 %. The standard error is 0.8 %.
func SelfTest() error {
	const elements, tolerance = 50_000, 5 // percent
	s := Sketch{Bytes: New()}
	var element [8]byte
	for n := 1; n <= elements; n++ {
		binary.LittleEndian.PutUint64(element[:], uint64(n))
		if _, err := s.Raise(Place(element[:])); err != nil {
			return err
		}
		if n&(n-1) != 0 && n != elements {
			continue
		}
		Outdate(s.Bytes)
		got, err := Count(s.Bytes)
		if err != nil {
			return err
		}
		if diff := int64(got) - int64(n); diff*100 > int64(n)*tolerance || diff*100 < -int64(n)*tolerance {
			return fmt.Errorf("%d elements were estimated as %d", n, got)
		}
	}
	return nil
}
