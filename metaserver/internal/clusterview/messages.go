package clusterview

import (
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// DiskHealth decodes a disk's latencies from a message, which may be nil.
func DiskHealth(d *metav1.DiskHealth) placement.Disk {
	us := func(n uint64) time.Duration {
		return time.Duration(min(n, uint64(time.Hour/time.Microsecond))) * time.Microsecond
	}
	ms := func(n uint64) time.Duration { return us(min(n, uint64(time.Hour/time.Millisecond)) * 1000) }
	return placement.Disk{
		Syncs: d.GetLogSyncs(), SyncP50: us(d.GetLogSyncP50Us()), SyncP99: us(d.GetLogSyncP99Us()), Usual: us(d.GetLogSyncUsualUs()),
		Reads: d.GetReads(), ReadP50: us(d.GetReadP50Us()), ReadP99: us(d.GetReadP99Us()),
		Stalled: ms(d.GetStalledMs()), Oldest: ms(d.GetOldestMs()), UsageAge: ms(d.GetUsageAgeMs()),
	}
}

// diskMessage is the inverse of DiskHealth.
func diskMessage(d placement.Disk) *metav1.DiskHealth {
	us := func(t time.Duration) uint64 { return uint64(t.Microseconds()) }
	return &metav1.DiskHealth{
		LogSyncs: d.Syncs, LogSyncP50Us: us(d.SyncP50), LogSyncP99Us: us(d.SyncP99), LogSyncUsualUs: us(d.Usual),
		Reads: d.Reads, ReadP50Us: us(d.ReadP50), ReadP99Us: us(d.ReadP99),
		StalledMs: uint64(d.Stalled.Milliseconds()), UsageAgeMs: uint64(d.UsageAge.Milliseconds()),
	}
}

// DiskSpace decodes a disk's space usage from a message, which may be nil.
func DiskSpace(d *metav1.DiskSpace) topology.Space {
	return topology.Space{
		DataFile: d.GetDataFile(), Content: d.GetContent(), Versions: d.GetVersions(), Incoming: d.GetIncoming(), Logged: d.GetLogged(),
		Reclaimable: d.GetReclaimable(), Spare: d.GetSpare(), Holes: d.GetHoles(), RaftLog: d.GetRaftLog(), Index: d.GetIndex(),
		Blocks: d.GetBlocks(), Pieces: d.GetPieces(), FragmentedChunks: d.GetScatteredChunks(), Moved: d.GetMoved(), GivenBack: d.GetGivenBack(),
		Reserved: d.GetReserved(), FileSystemSize: d.GetFileSystemSize(), FileSystemFree: d.GetFileSystemFree(), FileSystem: d.GetFileSystem(),
	}
}

// spaceMessage is the inverse of DiskSpace. It returns nil if the usage was not reported.
func spaceMessage(s topology.Space) *metav1.DiskSpace {
	if s == (topology.Space{}) {
		return nil
	}
	return &metav1.DiskSpace{
		DataFile: s.DataFile, Content: s.Content, Versions: s.Versions, Incoming: s.Incoming, Logged: s.Logged,
		Reclaimable: s.Reclaimable, Spare: s.Spare, Holes: s.Holes, RaftLog: s.RaftLog, Index: s.Index,
		Blocks: s.Blocks, Pieces: s.Pieces, ScatteredChunks: s.FragmentedChunks, Moved: s.Moved, GivenBack: s.GivenBack,
		Reserved: s.Reserved, FileSystemSize: s.FileSystemSize, FileSystemFree: s.FileSystemFree, FileSystem: s.FileSystem,
	}
}

// Role converts a peer's role to its API value.
func Role(r placement.Role) metav1.PeerRole {
	if r == placement.Learner {
		return metav1.PeerRole_PEER_ROLE_LEARNER
	}
	return metav1.PeerRole_PEER_ROLE_VOTER
}

// Sanitize converts a SANITIZE operation to its API message. It returns nil if z is nil.
func Sanitize(z *reservation.Sanitize) *metav1.Sanitize {
	if z == nil {
		return nil
	}
	return &metav1.Sanitize{Id: z.ID, Size: uint64(z.Size), Failed: z.Failed}
}
