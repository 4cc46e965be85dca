package placement

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// healingErrorMax is how far the stated limit may be below the data at which healing really ends.
const healingErrorMax = 0.05

// healingSim is a pool that grows until it no longer heals.
type healingSim struct {
	*sim
	machines []string
	// weights are the copysets' shares of new data, and reserved the part of each that is owed instead of written.
	weights, reserved []float64
}

// newHealingSim draws a pool that has a zone to spare, or two machines in each zone.
func newHealingSim(t *testing.T, seed uint64) *healingSim {
	r := rand.New(rand.NewPCG(seed, 2))
	replicas := []int{2, 3, 3, 3, 5}[r.IntN(5)]
	h := &healingSim{sim: newSim(t, seed, replicas, 100)}
	zones, sizes := replicas+r.IntN(4), 1+r.IntN(4)
	racks := zones == replicas || r.IntN(3) == 0
	for z := range zones {
		machines := 1
		if zones == replicas {
			machines = 2
		}
		if racks {
			machines += r.IntN(2)
		}
		for range machines {
			name := fmt.Sprint("m", len(h.machines))
			h.machines = append(h.machines, name)
			for range 1 + r.IntN(2) {
				h.add(fmt.Sprint("z", z), tebibyte/4*uint64(1+r.IntN(sizes))).Server.Server = name
			}
		}
	}
	h.settle()

	scatter, reserved := 0.5*r.Float64(), r.Float64()
	for range h.sets {
		h.weights = append(h.weights, math.Exp(r.NormFloat64()*scatter))
		h.reserved = append(h.reserved, reserved*r.Float64())
	}
	return h
}

func (h *healingSim) clone() *healingSim {
	s, c := *h.sim, *h.c
	c.Servers, c.Copysets, s.sets, s.disks = map[layout.ChunkserverID]*Server{}, nil, nil, map[layout.ChunkserverID]*simDisk{}
	s.c, s.rnd = &c, rand.New(rand.NewPCG(1, 1))
	s.resetCounters()
	for id, d := range h.disks {
		s.disks[id] = new(*d)
		s.disks[id].Server = new(*d.Server)
		c.Servers[id] = s.disks[id].Server
	}
	for _, old := range h.sets {
		set := *old
		set.CopysetState, set.replicas = new(*old.CopysetState), maps.Clone(old.replicas)
		for id, r := range set.replicas {
			set.replicas[id] = new(*r)
		}
		s.sets, c.Copysets = append(s.sets, &set), append(c.Copysets, set.CopysetState)
	}
	return &healingSim{&s, h.machines, h.weights, h.reserved}
}

func (h *healingSim) healing() Healing { return HealingSpace(h.c)["p"] }

// growTo lets hosts write and reserve until the pool has taken some bytes, while it rebalances. It reports whether they fit.
func (h *healingSim) growTo(goal uint64) bool {
	for h.healing().Taken < goal-goal/2000 {
		before, sum := h.healing().Taken, 0.0
		for _, w := range h.weights {
			sum += w
		}
		step := float64(min(goal-before, goal/4))
		for i, w := range h.weights {
			set, n := h.sets[i], step*w/sum
			if !slices.ContainsFunc(set.members, func(m Member) bool {
				return h.taken(h.disks[m.Chunkserver])+uint64(n) > h.disks[m.Chunkserver].Capacity
			}) {
				h.write(set, uint64(n*(1-h.reserved[i])))
				h.owe(set, uint64(n*h.reserved[i]))
			}
		}
		h.resetCounters()
		h.settle()
		if h.healing().Taken == before {
			return false
		}
	}
	return true
}

// survives reports whether all replicas are rebuilt after the loss of a machine.
func (h *healingSim) survives(machine string) bool {
	s := h.clone()
	for _, id := range slices.Sorted(maps.Keys(s.disks)) {
		if s.disks[id].Server.Server == machine {
			s.setUp(s.disks[id], false)
		}
	}
	for _, set := range s.sets {
		s.takeOver(set)
	}
	s.settle()
	return len(Violations(s.c)) == 0
}

// fatal returns a machine whose loss the pool does not survive, or "".
func (h *healingSim) fatal() string {
	for _, m := range h.machines {
		if !h.survives(m) {
			return m
		}
	}
	return ""
}

// growToLimit grows the pool to just below its limit, which falls a little as the copysets grow.
func (h *healingSim) growToLimit() Healing {
	for _, percent := range []uint64{90, 99, 100} {
		if !h.growTo(h.healing().Limit / 1000 * (10*percent - 1)) {
			h.t.Fatalf("the pool is full at %+v", h.healing())
		}
	}
	return h.healing()
}

// TestHealingLimit: at its limit a pool heals after the loss of any machine, and it no longer does at healingErrorMax more.
func TestHealingLimit(t *testing.T) {
	seeds, step := uint64(40), 0.005
	if testing.Short() {
		seeds, step = 3, healingErrorMax
	}
	for seed := simSeed(); seed < simSeed()+seeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := newHealingSim(t, seed)
			stated := h.growToLimit()
			if m := h.fatal(); m != "" || !stated.Possible {
				t.Fatalf("%+v, but the pool does not heal without machine %q", stated, m)
			}
			for off := step; off < healingErrorMax+step/2; off += step {
				// Machines can tie, so the last step tries them all.
				last := off > healingErrorMax-step/2
				if !h.growTo(uint64(float64(stated.Limit)/(1-off))) || !h.survives(stated.Machine) || last && h.fatal() != "" {
					t.Logf("%d replicas, %d machines: the limit is less than %.1f %% below the end of healing", h.c.Pools["p"].Replicas, len(h.machines), 100*off)
					return
				}
			}
			t.Errorf("%+v, but the pool still heals at %d bytes", stated, h.healing().Taken)
		})
	}
}
