package cli

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// usableOut is the usable space of a pool in JSON. The growth and the time until it is full are null while they are unknown.
type usableOut struct {
	Pool                string  `json:"pool"`
	Replicas            uint32  `json:"replicas"`
	UsableFreeBytes     uint64  `json:"usable_free_bytes" from:"Free"`
	UsableCapacityBytes uint64  `json:"usable_capacity_bytes" from:"Capacity"`
	ProvisionedBytes    uint64  `json:"provisioned_bytes"`
	ProvisionedRatio    float64 `json:"provisioned_ratio" from:"-"`
	GrowthBytesPerDay   *uint64 `json:"growth_bytes_per_day" from:"-"`
	FullInSeconds       *uint64 `json:"full_in_seconds" from:"-"`
	// Unknown means that the usable sizes are 0 only because the disks are not reporting.
	Unknown bool        `json:"usable_unknown,omitempty"`
	Healing *healingOut `json:"healing"`
	// HealingLimitInSeconds is also null if the pool has no such limit, or has reached it.
	HealingLimitInSeconds *uint64 `json:"healing_limit_in_seconds" from:"-"`
	text, healingText     string
}

var newUsableOut = converter[*metav1.UsableSpace, usableOut]()

func (o *usableOut) derive(from proto.Message) {
	u := from.(*metav1.UsableSpace)
	o.ProvisionedRatio = adminapi.ProvisionedRatio(u)
	o.text = adminapi.UsableText(u)
	o.healingText = adminapi.HealingText(u.GetHealing(), u.GetReplicas(), u.GetTrend())
	if t := u.GetTrend(); t != nil {
		o.GrowthBytesPerDay = new(t.GetBytesPerDay())
		if t.GetFullInSeconds() > 0 {
			o.FullInSeconds = new(t.GetFullInSeconds())
		}
		if t.GetHealingLimitInSeconds() > 0 {
			o.HealingLimitInSeconds = new(t.GetHealingLimitInSeconds())
		}
	}
}

// poolSpaceOut is the account of a pool's disks in JSON.
type poolSpaceOut struct {
	usableOut
	TotalBytes uint64        `json:"total_bytes"`
	Rows       []spaceRowOut `json:"rows"`
	Notes      []string      `json:"notes"`
}

type spaceRowOut struct {
	Kind   string         `json:"kind"`
	Bytes  uint64         `json:"bytes"`
	Remedy string         `json:"remedy"`
	Items  []spaceItemOut `json:"items"`
}

type spaceItemOut struct {
	Name       string   `json:"name"`
	Bytes      uint64   `json:"bytes"`
	FreesBytes uint64   `json:"frees_bytes"`
	Commands   []string `json:"commands"`
	Note       string   `json:"note"`
}

var newPoolSpaceOut = converter[*metav1.PoolSpace, poolSpaceOut]()

func (o *poolSpaceOut) derive(from proto.Message) {
	o.usableOut = newUsableOut(from.(*metav1.PoolSpace).GetUsable())
}

// clusterSpace returns the command "cluster space".
func clusterSpace() *cobra.Command {
	var pool string
	c := newCommand("space", "Show what uses the disks, and how to free space", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			r, err := inv.Admin.ClusterSpace(ctx, &metav1.ClusterSpaceRequest{Pool: pool})
			if err != nil {
				return err
			}
			out := collect(r.GetPools(), newPoolSpaceOut)
			return inv.Print(out, func(w io.Writer) {
				if len(out) == 0 {
					writeRow(w, "There are no chunkservers yet.")
				}
				for i, p := range r.GetPools() {
					if i > 0 {
						writeRow(w)
					}
					writePoolSpace(w, p)
				}
			})
		})
	c.Long = c.Short + `.

The rows of a pool count every replica, and add up to the size of its file
systems. Below a row are its largest items, with the commands that free them.
Those commands delete data permanently. This command changes nothing.`
	c.Example = "  ashlar cluster space\n  ashlar cluster space --pool default -o json"
	c.Flags().StringVar(&pool, "pool", "", "show only the pool `NAME`")
	return c
}

// commandsShown limits the commands of an item in the table.
const commandsShown = 8

func writePoolSpace(w io.Writer, p *metav1.PoolSpace) {
	u := p.GetUsable()
	writeRow(w, fmt.Sprintf("Usable space of pool %s: %s", u.GetPool(), adminapi.UsableText(u)))
	writeRow(w)
	writeRow(w, "USE", "ALL REPLICAS", "FREES", "HOW TO FREE IT")
	for _, r := range p.GetRows() {
		if r.GetBytes() == 0 && r.GetKind() != "free" {
			continue
		}
		writeRow(w, r.GetTitle(), format.Size(r.GetBytes()), "", r.GetRemedy())
		for _, item := range r.GetItems() {
			writeSpaceItem(w, item)
		}
	}
	writeRow(w, "Total", format.Size(p.GetTotal()))
	for _, note := range p.GetNotes() {
		writeRow(w, "Note: "+note)
	}
}

func writeSpaceItem(w io.Writer, item *metav1.SpaceItem) {
	var lines []string
	if item.GetNote() != "" {
		lines = append(lines, "("+item.GetNote()+")")
	}
	commands := item.GetCommands()
	frees := "-"
	lines = append(lines, commands[:min(len(commands), commandsShown)]...)
	if len(commands) > commandsShown {
		lines = append(lines, fmt.Sprintf("(and %d more, which -o json lists)", len(commands)-commandsShown))
	}
	if item.GetFrees() > 0 {
		frees = format.Size(item.GetFrees())
	}
	name := "  " + item.GetName()
	size := format.Size(item.GetBytes())
	for _, line := range lines {
		writeRow(w, name, size, frees, line)
		name = ""
		size = ""
		frees = ""
	}
}
