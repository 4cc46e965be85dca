package clusterview

import (
	"fmt"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// waitsMax bounds the commands that are taken from one heartbeat.
	waitsMax = 4096
	// stalledAfter is the wait from which I/O counts as stalled. No failover takes that long.
	stalledAfter = 10 * time.Second
	// retryGap is the time in which a host retries an aborted command, and a gateway reports the retry.
	retryGap = 3 * time.Second
)

// WaitingCommands decodes a gateway's report.
func WaitingCommands(m *metav1.Waits) (out []topology.WaitingCommand) {
	for _, c := range first(m.GetCommands(), waitsMax) {
		out = append(out, topology.WaitingCommand{
			Volume: layout.VolumeID(c.GetVolume()), Copyset: layout.CopysetID(c.GetCopyset()), Read: c.GetRead(), Aborted: c.GetAborted(),
			Age: time.Duration(c.GetAgeMs()) * time.Millisecond, AbortedFor: time.Duration(c.GetAbortedMs()) * time.Millisecond,
		})
	}
	return out
}

// Wait is the longest time for which a host has been waiting for a volume.
type Wait struct {
	For time.Duration
	// Gateway is the name of the gateway that has measured it. Copyset is the one that it waits for, or 0 if unknown.
	Gateway string
	Copyset layout.CopysetID
	// Reads is true if reads are stalled, and not only writes.
	Reads bool
}

// Stalled reports whether the wait is too long for a failover.
func (w Wait) Stalled() bool { return w.For >= stalledAfter }

// Wait returns what the gateways have measured for a volume. It is zero if no command has waited for a second.
func (p *View) Wait(id layout.VolumeID) Wait { return p.waits()[id] }

// findWaits combines the gateways' reports. An aborted command counts while its host may be about to retry it, and then
// for as long as a command waits that may be the retry, at any gateway. Its wait grows only in the second case.
func (p *View) findWaits() map[layout.VolumeID]Wait {
	running := map[layout.VolumeID]time.Duration{}
	for _, g := range p.Cluster.Gateways {
		for _, c := range g.Waits {
			if !c.Aborted {
				running[c.Volume] = max(running[c.Volume], c.Age)
			}
		}
	}
	out := map[layout.VolumeID]Wait{}
	for _, g := range p.Cluster.Gateways {
		for _, c := range g.Waits {
			if c.Aborted && c.AbortedFor > running[c.Volume]+retryGap {
				continue
			}
			if running[c.Volume] == 0 {
				c.Age -= c.AbortedFor
			}
			w := out[c.Volume]
			if c.Age > w.For {
				w.For = c.Age
				w.Gateway = g.Name
				w.Copyset = c.Copyset
			}
			if v := p.volumes[c.Volume]; v != nil && v.Clone.Filling() { // it may wait for a fetch instead
				w.Copyset = 0
			}
			w.Reads = w.Reads || c.Read && c.Age >= stalledAfter
			out[c.Volume] = w
		}
	}
	return out
}

// DescribeWait says where and for how long a command has waited.
func (p *View) DescribeWait(w Wait) string {
	text := fmt.Sprintf("a command has waited at gateway %s for %s", w.Gateway, Roughly(w.For))
	c, known := p.copysets[w.Copyset]
	switch {
	case !known:
		return text
	case c.Leader == nil:
		return fmt.Sprintf("%s, for copyset %d, whose leader is not known", text, w.Copyset)
	}
	return fmt.Sprintf("%s, for copyset %d, whose leader is on chunkserver %d", text, w.Copyset, c.LeaderOn)
}

// Stalled returns why I/O to part of a volume is stalled, or "" if it is not.
func (p *View) Stalled(v *catalog.VolumeRecord) string {
	if why := p.StoppedCopysets(v); why != "" {
		return why
	}
	if w := p.Wait(v.ID); w.Stalled() && !p.young {
		return p.DescribeWait(w)
	}
	return ""
}
