package disk

// formatOldest is the oldest format of a directory that can be read. Format 1 had no versions of volumes. Each later one only
// allows more, so raising the format converts no data:
//
//	3  the index may have deltas
//	4  the states of groups may have sealed volumes
//	5  leaves record their last write, and copyset records have a horizon
//	6  leaves record the last write of each block
const formatOldest = 2
