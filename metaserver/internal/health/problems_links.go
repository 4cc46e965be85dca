package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// named formats daemons as "disks 1, 2 and gateway g". The names in more are appended.
func (p *cluster) named(all []placement.Daemon, more ...string) string {
	var chunkservers, gateways, parts []string
	order := func(a, b placement.Daemon) int {
		return cmp.Or(cmp.Compare(a.Chunkserver, b.Chunkserver), cmp.Compare(a.Gateway, b.Gateway))
	}
	for _, d := range slices.SortedFunc(slices.Values(all), order) {
		if d.Gateway == 0 {
			chunkservers = append(chunkservers, fmt.Sprintf("%d", d.Chunkserver))
		} else {
			gateways = append(gateways, cmp.Or(p.gateways[d.Gateway], fmt.Sprint(d.Gateway)))
		}
	}
	if n := len(chunkservers); n > 0 {
		parts = append(parts, one(n, "disk ", "disks ")+format.Few(chunkservers, listMax))
	}
	if n := len(gateways); n > 0 {
		parts = append(parts, one(n, "gateway ", "gateways ")+format.Few(gateways, listMax))
	}
	return strings.Join(append(parts, more...), " and ")
}

// linkProblems raises the alarms about chunkservers that are up but unreachable.
func (p *problems) linkProblems() {
	from := map[layout.ChunkserverID][]placement.Daemon{}
	missed := map[uint64][]placement.Daemon{}
	causes := map[layout.ChunkserverID]string{}
	for _, pair := range p.Cluster.Links.Pairs {
		if _, cut := p.Cluster.Links.CutOff[pair.From.Gateway]; cut {
			missed[pair.From.Gateway] = append(missed[pair.From.Gateway], placement.Daemon{Chunkserver: pair.To})
		} else {
			from[pair.To], causes[pair.To] = append(from[pair.To], pair.From), cmp.Or(causes[pair.To], pair.Cause)
		}
	}
	for _, c := range p.Cluster.Chunkservers {
		var own []string
		if p.m.Unreachable[c.ID] != "" && c.Up {
			own = []string{"the active metadata service"}
		}
		if n := len(from[c.ID]) + len(own); n > 0 {
			p.raise(alarm.Unreached, alarm.With{
				"chunkserver": c.ID, "address": c.Address, "senders": p.named(from[c.ID], own...) + one(n, " does", " do"),
				"cause": cmp.Or(causes[c.ID], p.m.Unreachable[c.ID]),
			})
		}
	}
	for _, g := range p.Cluster.Gateways {
		if len(missed[g.ID]) == 0 {
			continue
		}
		effect := "Hosts are not directed to another gateway, so those commands wait"
		if g.CutOff && g.Announced() {
			effect = "ALUA directs hosts to the other gateways"
		}
		p.raise(alarm.GatewayCutOff, alarm.With{"gateway": g.Name, "disks": p.named(missed[g.ID]), "effect": effect})
	}
}

// silenceProblems raises the alarms about daemons that cannot reach a metaserver or are not configured with it. It
// reports whether any silent chunkserver is not configured with the active one.
func (p *problems) silenceProblems() (unknown bool) {
	lists := map[string][]placement.Daemon{}
	named := map[placement.Daemon]bool{}
	for d, list := range p.Cluster.Links.Lists {
		text := strings.Join(list, ", ")
		lists[text] = append(lists[text], d)
	}
	for _, text := range slices.Sorted(maps.Keys(lists)) {
		for i, c := range p.m.Candidates {
			if !p.m.Lacks(p.Cluster.Links.Lists[lists[text][0]], c.Address) {
				continue
			}
			var heard, silent []placement.Daemon
			for _, d := range lists[text] {
				if i == 0 && p.Servers[d.Chunkserver].Silent {
					silent = append(silent, d)
					named[d] = true
					unknown = true
				} else {
					heard = append(heard, d)
				}
			}
			p.listProblems(text, c, heard, silent)
		}
	}
	var others []placement.Daemon
	for _, c := range p.Cluster.Chunkservers {
		if d := (placement.Daemon{Chunkserver: c.ID}); c.Silent && !named[d] {
			others = append(others, d)
		}
	}
	if n := len(others); n > 0 {
		p.raise(alarm.Silent, alarm.With{"senders": capital(p.named(others)) + one(n, " is running", " are running"), "address": p.m.Address})
		for _, d := range first(others, objectsMax) {
			p.about("chunkserver", d.Chunkserver.String())
		}
	}
	return unknown
}

// listProblems raises the alarms about a configured list of metaservers that lacks c.
func (p *problems) listProblems(list string, c election.Candidate, heard, silent []placement.Daemon) {
	have := func(all []placement.Daemon) string { return capital(p.named(all)) + one(len(all), " has", " have") }
	if len(heard) > 0 {
		p.raise(alarm.ListLacks, alarm.With{"senders": have(heard), "list": list, "name": c.Name, "address": c.Address})
	}
	if len(silent) == 0 {
		return
	}
	var unheard []placement.Daemon
	for _, g := range p.Cluster.Gateways {
		if g.Last.IsZero() {
			unheard = append(unheard, placement.Daemon{Gateway: g.ID})
		}
	}
	gateways := ""
	if len(unheard) > 0 {
		gateways = " None comes from " + p.named(unheard) + " either, perhaps for the same reason."
	}
	p.raise(alarm.ListLacksActive, alarm.With{"senders": have(silent), "list": list, "name": c.Name, "address": c.Address, "gateways": gateways})
}
