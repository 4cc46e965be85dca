package topology_test

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/probe"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
)

// linkDoubt is how long a stream is silent before it is reported as broken.
const linkDoubt = 1500 * time.Millisecond

// modelZone is a machine of a site, with its gateway.
type modelZone struct {
	gateway uint64
	hosts   int
	// smallOnly means that its link to the metaserver loses large packets.
	smallOnly bool
}

// modelLink is a link from a daemon to a chunkserver.
type modelLink struct {
	from placement.Daemon
	to   *modelDisk
}

// connected reports whether the network joins two disks.
func (s *site) connected(a, b *modelDisk) bool {
	return !a.cut && !b.cut && (!s.parted || a.zone == b.zone)
}

// stepLinks records which links work, and sends the gateways' reports and the metaserver's probes.
func (s *site) stepLinks() {
	for _, to := range s.disks {
		for _, from := range s.disks {
			if from.off || !to.off && s.connected(from, to) {
				s.heard[modelLink{placement.Daemon{Chunkserver: from.id}, to}] = s.now
			}
		}
		for _, z := range s.zones {
			if !to.off && (!s.parted || z == to.zone) {
				s.heard[modelLink{placement.Daemon{Gateway: z.gateway}, to}] = s.now
			}
		}
	}
	for _, z := range s.zones {
		gateway := placement.Daemon{Gateway: z.gateway}
		s.ReportLinks(gateway, placement.LinkReport{Hosts: z.hosts, Broken: s.brokenLinks(gateway)})
	}
	s.ProbeSides(func(address string) probe.Result {
		addresses := s.Chunkservers.Addresses()
		d := s.disks[slices.IndexFunc(s.disks, func(d *modelDisk) bool { return addresses[d.id] == address })]
		switch {
		case d.off || d.unheard:
			return probe.Silent
		case d.zone.smallOnly:
			return probe.SmallOnly
		}
		return probe.Works
	})
}

func (s *site) brokenLinks(from placement.Daemon) (out []placement.BrokenLink) {
	for _, to := range s.disks {
		if last, ok := s.heard[modelLink{from, to}]; ok && to.id != from.Chunkserver && s.now.Sub(last) >= linkDoubt {
			out = append(out, placement.BrokenLink{To: to.id, For: s.now.Sub(last)})
		}
	}
	return out
}
