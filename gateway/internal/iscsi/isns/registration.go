package isns

import (
	"cmp"
	"slices"
)

// Portal is a portal of a gateway.
type Portal struct {
	Address [16]byte // IPv6, or IPv4 as ::ffff:a.b.c.d
	Port    uint16
	Group   uint16 // target portal group tag
}

// Registration is the registration of a cluster.
type Registration struct {
	// Entity is the Entity Identifier, 3 to 255 bytes.
	Entity string
	// Period is how long the server keeps the registration without a message from a gateway, in seconds; not 0.
	Period uint32
	// Portals beyond portalsMax are omitted.
	Portals []Portal
	// Targets are iSCSI names in lower case.
	Targets []string
}

const (
	// portalsMax bounds the registered portals, so that all portals of one target fit a request.
	portalsMax = 512
	// requestMax is the approximate limit on a request's payload, in bytes. One target with its groups may exceed it.
	requestMax = payloadMax - portalsMax*groupLen - 512
	// groupLen is the length of a group tag with its portal.
	groupLen = 12 + 24 + 12
)

// Equal reports whether r and o are the same registration.
func (r *Registration) Equal(o *Registration) bool {
	return r.Entity == o.Entity && r.Period == o.Period && slices.Equal(r.Portals, o.Portals) && slices.Equal(r.Targets, o.Targets)
}

// Sort sorts and deduplicates r, as Equal requires.
func (r *Registration) Sort() {
	slices.SortFunc(r.Portals, func(a, b Portal) int {
		return cmp.Or(slices.Compare(a.Address[:], b.Address[:]), cmp.Compare(a.Port, b.Port), cmp.Compare(a.Group, b.Group))
	})
	// A portal that two gateways claim has one tag only.
	r.Portals = slices.CompactFunc(r.Portals, func(a, b Portal) bool { return a.Address == b.Address && a.Port == b.Port })
	r.Portals = r.Portals[:min(len(r.Portals), portalsMax)]
	slices.Sort(r.Targets)
	r.Targets = slices.Compact(r.Targets)
}

// Register returns the requests that register r, to be sent in order, or none if r has no target or no portal. With
// replace, the server drops the entity's objects that are not in r. source is a target that is already registered with
// the entity; if empty, the first target of r is used.
func (r *Registration) Register(source string, replace bool) []Request {
	if len(r.Targets) == 0 || len(r.Portals) == 0 {
		return nil
	}
	if source == "" {
		source = r.Targets[0]
	}
	var out []Request
	q := Request{DevAttrReg, replace, r.head(source)}
	for _, p := range r.Portals {
		q.Payload = appendBytes(q.Payload, TagPortalAddress, p.Address[:])
		q.Payload = appendUint32(q.Payload, TagPortalPort, uint32(p.Port))
	}
	for _, t := range r.Targets {
		if len(q.Payload) > requestMax {
			out = append(out, q)
			q = Request{DevAttrReg, false, r.head(r.Targets[0])}
		}
		q.Payload = appendText(q.Payload, TagISCSIName, t)
		q.Payload = appendUint32(q.Payload, TagISCSINodeType, nodeTypeTarget)
		for _, p := range r.Portals {
			q.Payload = appendUint32(q.Payload, TagGroupTag, uint32(p.Group))
			q.Payload = appendBytes(q.Payload, TagGroupAddress, p.Address[:])
			q.Payload = appendUint32(q.Payload, TagGroupPort, uint32(p.Port))
		}
	}
	return append(out, q)
}

// head returns the common prefix of all registration requests.
func (r *Registration) head(source string) []byte {
	b := appendText(nil, TagISCSIName, source)
	b = appendText(b, TagEntityIdentifier, r.Entity)
	b = appendBytes(b, TagDelimiter, nil)
	b = appendText(b, TagEntityIdentifier, r.Entity)
	b = appendUint32(b, TagEntityProtocol, protocolISCSI)
	return appendUint32(b, TagRegistrationPeriod, r.Period)
}

// Deregister returns the request that removes the entity with all its objects.
func (r *Registration) Deregister(source string) Request {
	b := appendText(nil, TagISCSIName, source)
	b = appendBytes(b, TagDelimiter, nil)
	return Request{Function: DevDereg, Payload: appendText(b, TagEntityIdentifier, r.Entity)}
}

// DeregisterPortals returns the request that removes portals.
func (r *Registration) DeregisterPortals(source string, portals []Portal) Request {
	b := appendText(nil, TagISCSIName, source)
	b = appendBytes(b, TagDelimiter, nil)
	for _, p := range portals[:min(len(portals), portalsMax)] {
		b = appendBytes(b, TagPortalAddress, p.Address[:])
		b = appendUint32(b, TagPortalPort, uint32(p.Port))
	}
	return Request{Function: DevDereg, Payload: b}
}
