package noquorum

import (
	"cmp"
	"context"
	"maps"
	"math"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/base/probe"
	"github.com/ashlar-storage/ashlar/internal/control/outage"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// confirmMax is how long the leaders of all copysets may take to confirm their quorum.
	confirmMax = 2 * time.Second
	// confirmingMax bounds the concurrent calls for that.
	confirmingMax = 256
)

// survey probes the machines and, unless m is nil, the copysets.
func survey(ctx context.Context, id *trust.Identity, m *metadata) ([]*outage.Machine, *outage.Data) {
	machines := outage.Machines(id.Addresses())
	if m == nil {
		outage.Probe(ctx, id, machines)
		return machines, nil
	}
	addresses := map[layout.ChunkserverID]string{}
	for _, c := range m.chunkservers {
		if c.Orphaned { // its machine was removed, and another one may have its address
			continue
		}
		addresses[c.ID] = c.Address
		machine := findOrAdd(&machines, "", c.Server, c.Address)
		machine.Daemons = append(machine.Daemons, c.Address)
	}
	var portals []string
	for _, g := range m.gateways {
		if slices.Contains(id.State().GetRemoved(), g.Machine) {
			continue
		}
		for _, portal := range g.Portals {
			portals = append(portals, portal)
			machine := findOrAdd(&machines, g.Machine, g.Name, portal)
			machine.Portals = append(machine.Portals, portal)
		}
	}
	reach := outage.Probe(ctx, id, machines)
	running := maps.Clone(addresses)
	maps.DeleteFunc(running, func(_ layout.ChunkserverID, address string) bool { return !usable(reach[address]) })
	// One of two replicas may have taken over since the backup.
	pairs := slices.DeleteFunc(usedCopysets(m), func(c placement.Copyset) bool { return c.Pair == nil })
	reachOf := func(c layout.ChunkserverID) probe.Result { return cmp.Or(reach[addresses[c]], probe.Refused) } // a removed one cannot run
	data := judge(m, reachOf, led(ctx, id, pairs, running))
	data.Gateway = slices.ContainsFunc(portals, func(portal string) bool { return reach[portal].Listens() })
	if !data.All && len(data.Stopped) == 0 {
		used := usedCopysets(m)
		data.Unconfirmed = len(used) == 0 || len(led(ctx, id, used, running)) < len(used)
	}
	return machines, data
}

// usable reports whether a daemon with a result may be able to serve this machine.
func usable(r probe.Result) bool { return r.Listens() && r != probe.SmallOnly }

// findOrAdd returns the machine with a daemon's id, name or host. Without certificates, that may be a new machine.
func findOrAdd(machines *[]*outage.Machine, id, name, address string) *outage.Machine {
	host, _, _ := net.SplitHostPort(address)
	for _, same := range []func(*outage.Machine) bool{
		func(m *outage.Machine) bool { return id != "" && m.ID == id },
		func(m *outage.Machine) bool { return m.Name == name },
		func(m *outage.Machine) bool { return m.Host == host },
	} {
		if i := slices.IndexFunc(*machines, same); i >= 0 {
			return (*machines)[i]
		}
	}
	added := &outage.Machine{Name: name, Host: host}
	*machines = append(*machines, added)
	return added
}

// judge returns the volumes that have a copyset without a running majority, other than those that are known to serve.
func judge(m *metadata, reach func(layout.ChunkserverID) probe.Result, serving map[layout.CopysetID]bool) *outage.Data {
	data := &outage.Data{}
	stopped := map[layout.CopysetID]bool{}
	used := usedCopysets(m)
	for _, c := range used {
		voters := votersOf(&c)
		running, refusing := 0, 0
		for _, chunkserver := range voters {
			switch result := reach(chunkserver); {
			case usable(result):
				running++
			case result == probe.Refused:
				refusing++
			}
		}
		majority := len(voters)/2 + 1
		if running < majority && !serving[c.ID] {
			stopped[c.ID] = true
			data.Elsewhere = data.Elsewhere || len(voters)-refusing >= majority
		}
	}
	volumes := 0
	for _, v := range m.volumes {
		if v.Deleting {
			continue
		}
		volumes++
		if slices.ContainsFunc(copysetsOf(v.Ranges), func(id layout.CopysetID) bool { return stopped[id] }) {
			data.Stopped = append(data.Stopped, v.Name)
		}
	}
	slices.Sort(data.Stopped)
	// A volume that is newer than the backup is not listed, but it has stopped too if all copysets have.
	data.All = len(stopped) > 0 && len(stopped) == len(used) || volumes > 0 && len(data.Stopped) == volumes
	return data
}

// usedCopysets returns the copysets that have chunks of a volume or, if there is no volume, all.
func usedCopysets(m *metadata) []placement.Copyset {
	used := map[layout.CopysetID]bool{}
	for _, v := range m.volumes {
		for _, id := range copysetsOf(v.Ranges) {
			used[id] = used[id] || !v.Deleting
		}
	}
	return slices.DeleteFunc(slices.Clone(m.copysets), func(c placement.Copyset) bool { return len(used) > 0 && !used[c.ID] })
}

func copysetsOf(ranges []layout.Range) (out []layout.CopysetID) {
	for _, r := range ranges {
		out = append(out, r.Copysets...)
	}
	return out
}

func votersOf(c *placement.Copyset) (out []layout.ChunkserverID) {
	for _, p := range c.Peers {
		if p.Role == placement.Voter {
			out = append(out, p.Chunkserver)
		}
	}
	return out
}

// led returns the copysets that have a leader with a lease on one of the given chunkservers. Running chunkservers do not
// prove that: they may be cut off from each other, or have failed disks.
func led(ctx context.Context, id *trust.Identity, copysets []placement.Copyset, running map[layout.ChunkserverID]string) map[layout.CopysetID]bool {
	if len(copysets) == 0 {
		return nil
	}
	clients := map[layout.ChunkserverID]chunkv1.VersionsClient{}
	for chunkserver, address := range running {
		conn, err := grpc.NewClient("passthrough:///"+address, id.DialOptions(trust.Chunkserver)...)
		if err != nil {
			return nil
		}
		defer conn.Close() //nolint:errcheck // nothing is lost
		clients[chunkserver] = chunkv1.NewVersionsClient(conn)
	}
	ctx, cancel := context.WithTimeout(ctx, confirmMax)
	defer cancel()
	var mu sync.Mutex
	confirmed := map[layout.CopysetID]bool{}
	var g errgroup.Group
	g.SetLimit(confirmingMax)
	for _, c := range copysets {
		g.Go(func() error {
			if hasLeader(ctx, &c, clients) {
				mu.Lock()
				defer mu.Unlock()
				confirmed[c.ID] = true
			}
			return nil
		})
	}
	_ = g.Wait() // no call returns an error
	return confirmed
}

// hasLeader asks the voters of a copyset for no volume's state. Only a leader with a lease responds without an error.
func hasLeader(ctx context.Context, c *placement.Copyset, clients map[layout.ChunkserverID]chunkv1.VersionsClient) bool {
	for _, p := range c.Peers {
		client := clients[p.Chunkserver]
		if client == nil || p.Role != placement.Voter && c.Pair == nil { // one of two may have been promoted since
			continue
		}
		_, err := client.InspectCopyset(ctx, &chunkv1.InspectCopysetRequest{Copyset: uint64(c.ID), FirstVolume: math.MaxUint64})
		if err == nil {
			return true
		}
	}
	return false
}
