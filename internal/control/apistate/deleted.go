package apistate

import "encoding/hex"

// DeletedSuffix ends the name of a volume that its platform has deleted, and keeps only for its snapshots. The schedule of such a
// volume rests, as in the trash. naa is the volume's designator.
func DeletedSuffix(naa []byte) string { return "deleted-" + hex.EncodeToString(naa) }
