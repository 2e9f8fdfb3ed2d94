package vector

// Type is the type of a vector's elements in a hash field or query parameter. Elements are little-endian.
type Type uint8

// The element types.
const (
	Float32 Type = iota
	Float64
	Float16
	BFloat16
	Int8
	Uint8
)

// TypeNames has the name of each Type in FT.CREATE.
var TypeNames = [...]string{"FLOAT32", "FLOAT64", "FLOAT16", "BFLOAT16", "INT8", "UINT8"}

// Metric is a distance function.
type Metric uint8

// The metrics, as Redis defines them.
const (
	L2     Metric = iota // the squared Euclidean distance
	IP                   // 1 minus the inner product
	Cosine               // 1 minus the cosine of the angle
)

// MetricNames has the name of each Metric in FT.CREATE.
var MetricNames = [...]string{"L2", "IP", "COSINE"}

// MaxDim is the maximum number of elements of a vector.
const MaxDim = 32768

// Spec describes the vectors of one field.
type Spec struct {
	Type   Type
	Dim    int
	Metric Metric
	Exact  bool // searches must return the true nearest neighbors (FLAT)
}
