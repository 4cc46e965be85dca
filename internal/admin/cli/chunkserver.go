package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// chunkserverOut is a chunkserver in JSON.
type chunkserverOut struct {
	ID      uint64 `json:"id"`
	Address string `json:"address"`
	State   string `json:"state" from:"-"`
	// Silent means that the chunkserver is serving I/O, although its state is down because it sends no heartbeats.
	Silent        bool   `json:"silent"`
	Pool          string `json:"pool"`
	Zone          string `json:"zone"`
	Server        string `json:"server"`
	Version       string `json:"version"`
	CapacityBytes uint64 `json:"capacity_bytes"`
	UsedBytes     uint64 `json:"used_bytes"`
	Copysets      uint32 `json:"copysets"`
	Leaders       uint32 `json:"leaders"`
	DiskError     string `json:"disk_error"`
	// UsageUnknown means that CapacityBytes and UsedBytes are outdated, or 0.
	UsageUnknown bool `json:"usage_unknown,omitempty"`
	// DiskSlow says why the disk is considered slow, in which case it leads no copysets. It is empty otherwise.
	DiskSlow string  `json:"disk_slow"`
	Disk     diskOut `json:"disk"`
	// Space is null until the chunkserver has reported it.
	Space               *diskSpaceOut `json:"space"`
	ClockSkewMs         int64         `json:"clock_skew_ms"`
	LastHeartbeatUnixMs int64         `json:"last_heartbeat_unix_ms"`
	AdminAddress        string        `json:"admin_address"`
	// Location is null until the chunkserver has reported it.
	Location *locationOut `json:"location"`
	// Removing means that the chunkserver is removed automatically once it is drained and down.
	Removing bool `json:"removing"`
}

// locationOut identifies a disk in JSON. See metav1.DiskLocation for the fields.
type locationOut struct {
	Machine   string     `json:"machine"`
	Dir       string     `json:"dir"`
	Device    string     `json:"device"`
	Drives    []driveOut `json:"drives"`
	Summary   string     `json:"summary"`
	Encrypted bool       `json:"encrypted"`
}

type driveOut struct {
	Device string `json:"device"`
	Model  string `json:"model"`
	Serial string `json:"serial"`
}

var newLocationOut = converter[*metav1.DiskLocation, *locationOut]()

// text describes the location in a line.
func (l *locationOut) text() string {
	if l == nil {
		return "-"
	}
	return l.Summary
}

// suffix returns the location in parentheses, to follow other text, or "" if it is unknown.
func (l *locationOut) suffix() string {
	if l == nil {
		return ""
	}
	return " (" + l.Summary + ")"
}

func (l *locationOut) table(w io.Writer) {
	writeField(w, "Machine", format.OrDash(l.Machine))
	writeField(w, "Directory", l.Dir)
	writeField(w, "Device", format.OrDash(l.Device))
	writeField(w, "Encrypted", format.YesNo(l.Encrypted))
	for _, d := range l.Drives {
		writeField(w, "Drive", fmt.Sprintf("%s, model %s, serial %s", d.Device, cmp.Or(d.Model, "unknown"), cmp.Or(d.Serial, "unknown")))
	}
}

// diskOut holds a disk's latencies over the last few seconds, in JSON. They are 0 if there were no operations.
type diskOut struct {
	LogSyncs       uint64 `json:"log_syncs"`
	LogSyncP50Us   uint64 `json:"log_sync_p50_us"`
	LogSyncP99Us   uint64 `json:"log_sync_p99_us"`
	LogSyncUsualUs uint64 `json:"log_sync_usual_us"`
	Reads          uint64 `json:"reads"`
	ReadP50Us      uint64 `json:"read_p50_us"`
	ReadP99Us      uint64 `json:"read_p99_us"`
	StalledMs      uint64 `json:"stalled_ms"`
	UsageAgeMs     uint64 `json:"usage_age_ms"`
}

// text describes the disk in a line.
func (d diskOut) text() string {
	ms := func(us uint64) string { return fmt.Sprintf("%.1f", float64(us)/1000) }
	out := "no recent writes"
	if d.LogSyncs > 0 {
		out = fmt.Sprintf("log syncs take %s ms (p99 %s, usually %s)", ms(d.LogSyncP50Us), ms(d.LogSyncP99Us), ms(d.LogSyncUsualUs))
	}
	if d.Reads > 0 {
		out += fmt.Sprintf(", reads %s ms (p99 %s)", ms(d.ReadP50Us), ms(d.ReadP99Us))
	}
	if d.StalledMs > 0 {
		out += fmt.Sprintf("; no response for %s s", ms(d.StalledMs))
	}
	return out
}

// state describes the chunkserver in a word.
func (c chunkserverOut) state() string {
	if c.Silent {
		return "silent"
	}
	return c.State
}

// diskState describes the disk in a word.
func (c chunkserverOut) diskState() string {
	switch {
	case c.DiskError != "":
		return "failed"
	case c.State == "down":
		return "unknown"
	case c.DiskSlow != "":
		return "slow"
	}
	return "ok"
}

var newChunkserverOut = converter[*metav1.Chunkserver, chunkserverOut]()

func (c *chunkserverOut) derive(from proto.Message) {
	msg := from.(*metav1.Chunkserver)
	switch msg.GetState() {
	case metav1.ChunkserverState_CHUNKSERVER_STATE_UP:
		c.State = "up"
	case metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN:
		c.State = "down"
	case metav1.ChunkserverState_CHUNKSERVER_STATE_DRAINING:
		c.State = "draining"
	default:
		c.State = "unknown"
	}
}

func chunkserverCommand() *cobra.Command {
	return newGroup("chunkserver", "Manage chunkservers", chunkserverList(), chunkserverShow(),
		chunkserverScrub(), chunkserverInit())
}

func chunkserverList() *cobra.Command {
	c := newCommand("list", "List chunkservers", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		r, err := inv.Admin.ListChunkservers(ctx, &metav1.ListChunkserversRequest{})
		if err != nil {
			return err
		}
		out := collect(r.GetChunkservers(), newChunkserverOut)
		return inv.Print(out, func(w io.Writer) {
			writeRow(w, "ID", "ADDRESS", "STATE", "POOL", "ZONE", "USED", "CAPACITY", "COPYSETS", "LEADERS", "DISK", "HEARTBEAT", "LOCATION")
			for _, c := range out {
				writeRow(w, c.ID, c.Address, c.state(), c.Pool, c.Zone, adminapi.SizeText(c.UsedBytes, c.UsageUnknown),
					adminapi.SizeText(c.CapacityBytes, c.UsageUnknown), c.Copysets, c.Leaders, c.diskState(), format.Age(c.LastHeartbeatUnixMs), c.Location.text())
			}
		})
	})
	c.Long = c.Short + `.

A chunkserver stores replicas on one disk. LOCATION has the machine, directory,
device and serial number of that disk, also while the chunkserver is down. It
ends with "encrypted" if the disk is.

To add capacity, run "ashlar disk add", or start another chunkserver by hand:
the cluster rebalances copysets onto it. If a chunkserver stays
down for the metaserver's recover-after (10 minutes by default), its replicas
are rebuilt on other chunkservers. "ashlar cluster tasks" shows the progress of
a rebuild or rebalance.`
	return c
}

// parseID parses the ID of a chunkserver or copyset.
func parseID(what, s string) (uint64, error) {
	id, err := strconv.ParseUint(s, 10, 64)
	if err != nil || id == 0 {
		return 0, fmt.Errorf("%q is not a %s ID: expected a number, see ashlar %s list", s, what, what)
	}
	return id, nil
}

// table prints the chunkserver.
func (c chunkserverOut) table(w io.Writer) {
	writeField(w, "Id", c.ID)
	writeField(w, "Address", c.Address)
	writeField(w, "State", c.state())
	writeField(w, "Pool", c.Pool)
	writeField(w, "Zone", c.Zone)
	writeField(w, "Server", c.Server)
	if c.Location != nil {
		c.Location.table(w)
	}
	writeField(w, "Version", format.OrDash(c.Version))
	writeField(w, "Space", adminapi.UsageText(c.UsedBytes, c.CapacityBytes, c.UsageUnknown))
	if c.Space != nil {
		c.Space.table(w)
	}
	writeField(w, "Copysets", fmt.Sprintf("%d, leads %d", c.Copysets, c.Leaders))
	writeField(w, "Heartbeat", format.Age(c.LastHeartbeatUnixMs))
	writeField(w, "Clock", fmt.Sprintf("%+d ms", c.ClockSkewMs))
	writeField(w, "Metrics", format.OrDash(c.AdminAddress))
	switch {
	case c.DiskError != "":
		writeField(w, "Disk", "failed: "+c.DiskError)
	case c.State == "down":
		writeField(w, "Disk", c.diskState())
	case c.DiskSlow != "":
		writeField(w, "Disk", "slow: "+c.DiskSlow+"; "+c.Disk.text())
	default:
		writeField(w, "Disk", c.Disk.text())
	}
}

// chunkserverShowOut is a chunkserver with its copysets in JSON.
type chunkserverShowOut struct {
	chunkserverOut
	CopysetList []copysetOut `json:"copyset_list"`
	// Scrub is null if the chunkserver does not respond.
	Scrub   *scrubOut    `json:"scrub"`
	Damaged []damagedOut `json:"damaged"`
}

// damagedOut is a range of blocks that no replica could repair, in JSON.
type damagedOut struct {
	Owner       string `json:"owner"`
	OffsetBytes uint64 `json:"offset_bytes"`
	LengthBytes uint64 `json:"length_bytes"`
}

// damagedTable prints the ranges, if there are any.
func damagedTable(w io.Writer, all []damagedOut) {
	if len(all) == 0 {
		return
	}
	writeRow(w)
	writeRow(w, "DAMAGED", "OFFSET", "BYTES")
	for _, d := range all {
		writeRow(w, d.Owner, d.OffsetBytes, d.LengthBytes)
	}
}

func chunkserverShow() *cobra.Command {
	return newCommand("show ID", "Show a chunkserver and its copysets", cobra.ExactArgs(1), func(ctx context.Context, inv *invocation, args []string) error {
		id, err := parseID("chunkserver", args[0])
		if err != nil {
			return err
		}
		r, err := inv.Admin.ShowChunkserver(ctx, &metav1.ShowChunkserverRequest{Id: id})
		if err != nil {
			return err
		}
		o := chunkserverShowOut{newChunkserverOut(r.GetChunkserver()), []copysetOut{}, nil, []damagedOut{}}
		if c := r.GetChunkserver(); c.GetState() != metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN {
			quick, cancel := context.WithTimeout(ctx, scrubQuickTimeout)
			defer cancel()
			o.Scrub, _ = inv.requestScrub(quick, c.GetId(), c.GetAddress(), false) // the rest is shown without it
		}
		for _, c := range r.GetCopysets() {
			o.CopysetList = append(o.CopysetList, newCopysetOut(c))
		}
		for _, d := range r.GetDamaged() {
			o.Damaged = append(o.Damaged, damagedOut{d.GetOwner(), d.GetOffset(), d.GetLength()})
		}
		return inv.Print(o, func(w io.Writer) {
			o.table(w)
			if o.Scrub != nil {
				o.Scrub.table(w)
			}
			damagedTable(w, o.Damaged)
			writeRow(w)
			copysetTable(w, o.CopysetList)
		})
	})
}

// storingChange describes the last step of a drain.
const storingChange = "waiting until the other replicas have stored the change and have all blocks; " +
	"if this takes more than a minute, see ashlar cluster status"

// diskSpaceOut is a chunkserver's disk usage in JSON. See metav1.DiskSpace for the fields.
type diskSpaceOut struct {
	DataFileBytes    uint64 `json:"data_file_bytes"`
	ContentBytes     uint64 `json:"content_bytes"`
	VersionsBytes    uint64 `json:"versions_bytes"`
	IncomingBytes    uint64 `json:"incoming_bytes"`
	LoggedBytes      uint64 `json:"logged_bytes"`
	ReclaimableBytes uint64 `json:"reclaimable_bytes"`
	SpareBytes       uint64 `json:"spare_bytes"`
	HolesBytes       uint64 `json:"holes_bytes"`
	RaftLogBytes     uint64 `json:"raft_log_bytes"`
	IndexBytes       uint64 `json:"index_bytes"`
	ReservedBytes    uint64 `json:"reserved_bytes"`
	// PiecesPerMiB is 0 until fragmentation has first been measured.
	PiecesPerMiB    float64 `json:"pieces_per_mib" from:"-"`
	ScatteredChunks uint64  `json:"scattered_chunks"`
	MovedBytes      uint64  `json:"moved_bytes"`
	GivenBackBytes  uint64  `json:"given_back_bytes"`
}

func (o *diskSpaceOut) derive(from proto.Message) {
	d := from.(*metav1.DiskSpace)
	if n := d.GetBlocks(); n > 0 {
		o.PiecesPerMiB = float64(d.GetPieces()) * (1 << 20) / blockBytes / float64(n)
	}
}

// table prints the disk usage, omitting the optional parts that are 0.
func (o *diskSpaceOut) table(w io.Writer) {
	text := "content " + format.Size(o.ContentBytes)
	for _, x := range []struct {
		name  string
		bytes uint64
	}{
		{"versions", o.VersionsBytes},
		{"incoming", o.IncomingBytes},
		{"logged", o.LoggedBytes},
		{"reclaimable", o.ReclaimableBytes},
		{"spare", o.SpareBytes},
		{"holes", o.HolesBytes},
	} {
		if x.bytes > 0 {
			text += ", " + x.name + " " + format.Size(x.bytes)
		}
	}
	writeField(w, "Data file", format.Size(o.DataFileBytes)+": "+text)
	writeField(w, "Other files", "raft log "+format.Size(o.RaftLogBytes)+", index "+format.Size(o.IndexBytes)+", reserved "+format.Size(o.ReservedBytes))
	text = "not measured yet"
	if o.PiecesPerMiB > 0 {
		text = fmt.Sprintf("%.1f extents per MiB on average, %d chunks are fragmented", o.PiecesPerMiB, o.ScatteredChunks)
	}
	if o.MovedBytes > 0 {
		text += ", " + format.Size(o.MovedBytes) + " defragmented"
	}
	if o.GivenBackBytes > 0 {
		text += ", " + format.Size(o.GivenBackBytes) + " returned to the file system"
	}
	writeField(w, "Layout", text)
}
