//go:build (amd64 || arm64) && !purego

package kernel

// dotsSIMD implements Dots for count > 0 rows.
//
//go:noescape
func dotsSIMD(out *int32, count int, query *int16, dim int, rows *byte, stride int)

// sumSIMD overwrites out. n is a positive multiple of sumStep.
//
//go:noescape
func sumSIMD(out *Sums, a, b *float32, n int)
