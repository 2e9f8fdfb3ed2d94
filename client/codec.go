package client

import "encoding/json"

// Codec converts the values of a Cache to and from strings. If Decode returns an error, the value is loaded again.
type Codec[T any] struct {
	Encode func(value T) (string, error)
	Decode func(text string) (T, error)
}

func (c *Cache[T]) encode(value T) (string, error) {
	if c.Codec != nil {
		return c.Codec.Encode(value)
	}
	return encode(value)
}

func (c *Cache[T]) decode(text string) (T, error) {
	if c.Codec != nil {
		return c.Codec.Decode(text)
	}
	return decode[T](text)
}

// encode is the default encoding: strings and byte slices unchanged, and everything else as JSON. It depends on T, not
// on the dynamic type, so a string in a Cache[any] is JSON.
func encode[T any](value T) (string, error) {
	switch v := any(&value).(type) {
	case *string:
		return *v, nil
	case *[]byte:
		return string(*v), nil
	}
	text, err := json.Marshal(value)
	return string(text), err
}

// decode is the inverse of encode.
func decode[T any](text string) (T, error) {
	if value, ok := any(text).(T); ok && isText[T]() {
		return value, nil
	}
	return decodeOther[T](text)
}

// isText reports whether T is string, as opposed to an interface type that can hold a string.
func isText[T any]() bool {
	_, ok := any((*T)(nil)).(*string)
	return ok
}

// decodeOther is decode for types other than string.
func decodeOther[T any](text string) (T, error) {
	var value T
	switch v := any(&value).(type) {
	case *[]byte:
		*v = []byte(text)
		return value, nil
	}
	err := json.Unmarshal([]byte(text), &value)
	return value, err
}
