package reservation

import "slices"

// register is REGISTER (SPC-4 5.13.7, table 67).
func (s *State) register(r *Request) Status {
	own := s.KeyOf(r.Nexus)
	switch {
	case own != r.Key: // includes a key from an unregistered nexus, and no key from a registered one
		return Conflict
	case own == 0 && r.ServiceKey == 0:
		return Good
	case own != 0 && r.SpecIPT:
		return InvalidFieldInCDB
	}
	return s.enroll(r)
}

// registerAndIgnore is REGISTER AND IGNORE EXISTING KEY (SPC-4 5.13.7, table 68).
func (s *State) registerAndIgnore(r *Request) Status {
	switch {
	case r.SpecIPT:
		return InvalidFieldInParameters
	case r.ServiceKey == 0 && s.KeyOf(r.Nexus) == 0:
		return Good
	}
	return s.enroll(r)
}

// enroll registers the nexus of r and the initiators that r names, or changes the key of the nexus. With ServiceKey 0
// it unregisters the nexus.
func (s *State) enroll(r *Request) Status {
	ports := []uint16{r.Nexus.Port}
	if r.AllPorts {
		for _, p := range r.Ports {
			if p != r.Nexus.Port {
				ports = append(ports, p)
			}
		}
	}
	if r.ServiceKey == 0 {
		for _, p := range ports {
			s.unregister(at(r.Nexus, p))
		}
	}
	if r.ServiceKey != 0 {
		for _, p := range ports {
			s.put(at(r.Nexus, p), r.ServiceKey, true)
			for _, i := range r.Initiators {
				i.Target = r.Nexus.Target
				s.put(at(i, p), r.ServiceKey, false)
			}
		}
	}
	if len(s.Registrations) > RegistrationsMax {
		return NoResources
	}
	s.APTPL = r.APTPL
	s.Generation++
	return Good
}

// at returns n at another target port.
func at(n Nexus, port uint16) Nexus {
	n.Port = port
	return n
}

// put registers a nexus. If it is already registered and change is set, put updates the key, and gives a registration
// without a target that of the nexus.
func (s *State) put(n Nexus, key Key, change bool) {
	if i := s.find(n); i >= 0 {
		if !change {
			return
		}
		s.Registrations = slices.Clone(s.Registrations)
		own := &s.Registrations[i]
		own.Key = key
		if own.Target == "" {
			holds := own.Nexus == s.Holder
			own.Target = n.Target
			if holds {
				s.Holder = own.Nexus
			}
		}
		return
	}
	i, _ := slices.BinarySearchFunc(s.Registrations, n, func(r Registration, n Nexus) int { return r.compare(n) })
	s.Registrations = slices.Insert(slices.Clone(s.Registrations), i, Registration{Nexus: n, Key: key})
}

// unregister removes a registration, and its reservation with it (SPC-4 5.13.11.2.3).
func (s *State) unregister(n Nexus) {
	i := s.find(n)
	if i < 0 {
		return
	}
	own := s.Registrations[i]
	if s.Type != 0 && !s.Type.all() && s.Holds(own) {
		s.free(own.Nexus)
	}
	s.remove([]Nexus{own.Nexus})
	if s.Type.all() && len(s.Registrations) == 0 {
		s.Type = 0
	}
}

// move is REGISTER AND MOVE (SPC-4 5.13.8).
func (s *State) move(r *Request) Status {
	own := s.Registrations[s.find(r.Nexus)]
	to := r.Destination
	to.Target = r.Nexus.Target
	switch {
	case s.Type == 0 || s.Type.all() || !s.Holds(own):
		return Conflict
	case r.ServiceKey == 0 || s.same(own.Nexus, to) || to.AnyISID:
		return InvalidFieldInParameters
	case !slices.Contains(r.Ports, to.Port):
		return InvalidFieldInParameters
	}
	s.put(to, r.ServiceKey, true)
	if len(s.Registrations) > RegistrationsMax {
		return NoResources
	}
	s.Holder = s.Registrations[s.find(to)].Nexus
	if r.Unregister {
		s.remove([]Nexus{own.Nexus})
	}
	s.APTPL = r.APTPL
	s.Generation++
	return Good
}
