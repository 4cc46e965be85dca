package target

import (
	"maps"
	"slices"
)

// endingsMax bounds the endings that have not been reported.
const endingsMax = 4096

// Ending says how the last session of a host with a target has ended.
type Ending struct {
	Login
	// LoggedOut means that the host has chosen to log out, and so has removed its disks. Otherwise it may still have them.
	LoggedOut bool
	number    uint64
}

// endings holds the last ending of each login, until it is reported. Registry.mu guards it.
type endings struct {
	last  map[Login]Ending
	count uint64
}

// has reports whether the host of a port has an ending.
func (e *endings) has(key nexusKey) bool {
	_, known := e.last[Login{Target: key.target, Initiator: key.initiator}]
	return known
}

func (e *endings) add(key nexusKey, loggedOut bool) {
	if e.last == nil {
		e.last = map[Login]Ending{}
	}
	l := Login{Target: key.target, Initiator: key.initiator}
	if e.has(key) || len(e.last) < endingsMax {
		e.count++
		e.last[l] = Ending{l, loggedOut, e.count}
	}
}

// Endings returns the endings that were not passed to Reported, in no particular order.
func (r *Registry) Endings() []Ending {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Values(r.mu.disks.endings.last))
}

// Reported forgets endings. A later one of the same login stays.
func (r *Registry) Reported(list []Ending) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range list {
		if r.mu.disks.endings.last[e.Login] == e {
			delete(r.mu.disks.endings.last, e.Login)
		}
	}
}
