// Package limits is the input of TestConstants.
package limits

import "math"

const (
	base     = 1_000
	derived  = base * (base + 1)
	imported = math.MaxInt8
)

var variable = 1

type config struct{ A, B int }

func Default() config {
	c := config{A: 1 << 10, B: 1}
	c.B = base
	return c
}

func other() config { return config{A: 2} }
