//go:build !(amd64 || arm64) || purego

package kernel

const accelerated = false

func dotsSIMD(*int32, int, *int16, int, *byte, int) { panic("unreachable") }

func sumSIMD(*Sums, *float32, *float32, int) { panic("unreachable") }
