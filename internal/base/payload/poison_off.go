//go:build !invariants

package payload

func poison([]byte) {}
