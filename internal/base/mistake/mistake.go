// Package mistake switches on deliberate bugs of the block store, its repair and takeovers, so that the simulator can prove that it finds
// them. Only a build with the tag invariants can have one. In other builds the compiler removes their code.
package mistake

// Mistake is a deliberate bug. 0 is none.
type Mistake uint8

// The mistakes. Package sim describes them under the same names.
const (
	WriteUnrecorded Mistake = iota + 1
	EqualChecksumKept
	KeptFreed
	KeptNotDurable
	MergeNotRepeated
	VersionsNotRelocated
	FreedBeforeDurable
	OverwrittenExchanged
	ChecksumProves
	ReadUnpinned
	LateOrderObeyed
	CampaignAtOnce
)
