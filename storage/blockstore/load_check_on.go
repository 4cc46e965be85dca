//go:build invariants

package blockstore

// checkSummary makes Open compare the summary with the leaves, and panic if they differ. It also checks the change lists.
const checkSummary = true
