package redact

import "testing"

func TestURLs(t *testing.T) {
	for text, want := range map[string]string{
		"s3://bucket/prefix, a@b?":                    "s3://bucket/prefix, a@b?",
		"to s3://id:se/c@ret@bucket/prefix failed":    "to s3://(hidden)@bucket/prefix failed",
		"to s3://id:secr?et@bucket/prefix failed":     "to s3://(hidden) failed",
		"s3://b?endpoint=http://me@host&token=1":      "s3://(hidden)",
		`{"to":"s3://b?key=1\u0026token=2","next":1}`: `{"to":"s3://b?(hidden)","next":1}`,
		`{"error":"open \"s3://b?key=1\": denied"}`:   `{"error":"open \"s3://b?(hidden)\": denied"}`,
	} {
		if got := string(URLs([]byte(text))); got != want {
			t.Errorf("URLs(%s) = %s, want %s", text, got, want)
		}
	}
}

func TestLocation(t *testing.T) {
	for _, location := range []string{
		"", "/mnt/a@b:c?d", "backups@home", "s3://bucket/prefix", "larder://host:7379", "s3://bucket?region=eu-west-1#0a1b",
		"s3://bucket?endpoint=http://[::1]:9000&path-style=yes", "s3://bucket?endpoint=https%3A%2F%2Fstorage.example.com%2F",
	} {
		if got := Location(location); got != location {
			t.Errorf("Location(%q) = %q, want it unchanged", location, got)
		}
	}
	for location, want := range map[string]string{
		"s3://bucket?region=a&token=1":            "s3://bucket?(hidden)",
		"s3://my bucket?token=\"1 2\"":            "s3://my bucket?(hidden)",
		"s3://bucket?region=%zz":                  "s3://bucket?(hidden)",
		"s3://bucket?endpoint=http://host?sig=1":  "s3://bucket?(hidden)",
		"s3://bucket?token=1@2":                   "s3://(hidden)",
		"s3://me:1@bucket?region=a":               "s3://(hidden)@bucket?(hidden)",
		"s3:/bucket?token=1&endpoint=http://host": "s3:/bucket?(hidden)",
		"me:1@bucket":                             "(hidden)@bucket",
	} {
		if got := Location(location); got != want {
			t.Errorf("Location(%q) = %q, want %q", location, got, want)
		}
	}
}
