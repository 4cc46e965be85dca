//go:build !invariants

package blockstore

const checkSummary = false
