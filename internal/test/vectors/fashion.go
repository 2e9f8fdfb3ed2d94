package vectors

import (
	"compress/gzip"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

const (
	fashionDir  = "/usr/share/datasets/fashion-mnist"
	fashionSide = 28    // width and height of an image, in pixels
	idxMagic    = 0x803 // an IDX file of unsigned bytes in three dimensions
)

// FashionMNIST returns Zalando Research's Fashion-MNIST: 60,000 training images as the base and 10,000 test images as
// the queries, each with 784 values from 0 to 255. If Debian's package dataset-fashion-mnist is not installed, the
// error matches fs.ErrNotExist.
func FashionMNIST() (*Set, error) {
	set := &Set{Name: "fashion-mnist", Metric: L2, Dim: fashionSide * fashionSide}
	var err error
	set.Base, err = readImages(filepath.Join(fashionDir, "train-images-idx3-ubyte.gz"), 60_000)
	if err == nil {
		set.Queries, err = readImages(filepath.Join(fashionDir, "t10k-images-idx3-ubyte.gz"), 10_000)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read Fashion-MNIST (install the Debian package dataset-fashion-mnist): %w", err)
	}
	return set, nil
}

// readImages returns the pixels of a compressed IDX file, which must hold count images.
func readImages(path string, count uint32) ([]float32, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	reader, err := gzip.NewReader(file)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	var header [4]uint32
	if err := binary.Read(reader, binary.BigEndian, &header); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if want := [4]uint32{idxMagic, count, fashionSide, fashionSide}; header != want {
		return nil, fmt.Errorf("%s: header is %v, want %v", path, header, want)
	}
	pixels := make([]byte, count*fashionSide*fashionSide)
	if _, err := io.ReadFull(reader, pixels); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	values := make([]float32, len(pixels))
	for i, pixel := range pixels {
		values[i] = float32(pixel)
	}
	return values, nil
}
