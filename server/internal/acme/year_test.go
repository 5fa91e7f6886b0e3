//go:build e2e

package acme

import (
	"testing"
	"time"
)

func TestYear_AThousandNames(t *testing.T) { year(t, 1000, time.Hour) }
