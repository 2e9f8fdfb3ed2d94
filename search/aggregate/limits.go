package aggregate

// Limits on a pipeline. Exceeding one is an error. The memory of groups and sorted rows is limited by the budget.
const (
	// MaxSteps is the number of GROUPBY, SORTBY, LIMIT, APPLY and FILTER steps in a pipeline.
	MaxSteps = 256
	// MaxProperties limits each of these: the loaded properties, the other properties that are read from documents, and
	// the keys and reducers of one GROUPBY.
	MaxProperties = 1024
	// MaxSortKeys is the number of properties in one SORTBY. It is Redis's limit.
	MaxSortKeys = 8
	// MaxExpressionBytes is the total length of a pipeline's expressions.
	MaxExpressionBytes = 256 << 10
	// MaxExpressionDepth limits the nesting of parentheses, calls and operators. A sequence such as a || b || c counts once.
	MaxExpressionDepth = 128
	// MaxComputedBytes is the total size of the strings and arrays that one expression may create for one row.
	// It also limits the size of a group's keys.
	MaxComputedBytes = 16 << 20
	// MaxGroupsPerRow is the number of groups that one row may join because its keys are arrays.
	MaxGroupsPerRow = 1 << 16
	// MaxSampleSize is the largest size of a RANDOM_SAMPLE. It is Redis's limit.
	MaxSampleSize = 1000
)
