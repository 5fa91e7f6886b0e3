package controller

import "testing"

func TestWithTag(t *testing.T) {
	for _, c := range []struct{ image, tag, want string }{
		{"envoyproxy/envoy:v1", "v2", "envoyproxy/envoy:v2"},
		{"images.test:5000/envoy", "v2", "images.test:5000/envoy:v2"},
		{"envoy:v1@sha256:00", "v2", "envoy:v2"},
		{"envoy:v1@sha256:00", "v1", "envoy:v1@sha256:00"},
		{"envoy", "5000/other", ""},
	} {
		if got, _ := withTag(c.image, c.tag); got != c.want {
			t.Errorf("%s with %s: %q, want %q", c.image, c.tag, got, c.want)
		}
	}
}
