package clusterview

import (
	"fmt"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// accesses has the message of each Access.
var accesses = map[auth.Access]metav1.Access{
	auth.AccessOpen: metav1.Access_ACCESS_OPEN, auth.AccessMixed: metav1.Access_ACCESS_MIXED,
	auth.AccessClosed: metav1.Access_ACCESS_CLOSED,
}

// Access reads a value that a cluster with an authority can have.
func Access(a metav1.Access) (auth.Access, error) {
	switch a {
	case metav1.Access_ACCESS_MIXED:
		return auth.AccessMixed, nil
	case metav1.Access_ACCESS_CLOSED:
		return auth.AccessClosed, nil
	case metav1.Access_ACCESS_OPEN:
	}
	return 0, apierr.New(apierr.Invalid, "a cluster with a certificate authority must be mixed or closed")
}

// Trust returns the message with the state that each daemon of a cluster has to know.
func Trust(cluster [16]byte, s *auth.State) *metav1.TrustState {
	out := &metav1.TrustState{Revision: s.Revision, ClusterId: cluster[:], Access: accesses[s.Access], EncryptData: s.EncryptData}
	out.Chunkservers = s.Chunkservers
	if s.Valid != nil {
		out.UserCredentials = &metav1.UserCredentials{Ids: s.Valid.IDs}
	}
	if g := s.Grace; g != nil {
		out.Grace = &metav1.ExpiryGrace{ExpiredAfterUnixMs: g.ExpiredAfterUnixMs, FromUnixMs: g.FromUnixMs, UntilUnixMs: g.UntilUnixMs}
	}
	for _, a := range s.Authorities {
		out.Authorities = append(out.Authorities, a.Certificate)
	}
	for _, r := range s.Removed {
		out.Removed = append(out.Removed, r.ID)
	}
	return out
}

// TrustState is the reverse of Trust, without the keys of the authorities.
func TrustState(m *metav1.TrustState) *auth.State {
	s := &auth.State{Revision: m.GetRevision(), Access: auth.AccessMixed, EncryptData: m.GetEncryptData(), Chunkservers: m.GetChunkservers()}
	if m.GetAccess() == metav1.Access_ACCESS_CLOSED {
		s.Access = auth.AccessClosed
	}
	if v := m.GetUserCredentials(); v != nil {
		s.Valid = &auth.ValidIDs{IDs: v.GetIds()}
	}
	if g := m.GetGrace(); g != nil {
		s.Grace = &auth.Grace{ExpiredAfterUnixMs: g.GetExpiredAfterUnixMs(), FromUnixMs: g.GetFromUnixMs(), UntilUnixMs: g.GetUntilUnixMs()}
	}
	for _, der := range m.GetAuthorities() {
		s.Authorities = append(s.Authorities, auth.Authority{Certificate: der})
	}
	for _, id := range m.GetRemoved() {
		s.Removed = append(s.Removed, auth.Removal{ID: id, Revision: m.GetRevision()})
	}
	return s
}

// AccessOf returns the message of an Access.
func AccessOf(a auth.Access) metav1.Access { return accesses[a] }

// Joined returns the answer to a machine with a new certificate.
func Joined(cluster [16]byte, s *auth.State, m *auth.Signed) *metav1.JoinReply {
	return &metav1.JoinReply{Certificate: m.Certificate, Lineage: m.Lineage, Trust: Trust(cluster, s), Machine: Machine(m.Machine)}
}

// AddTrust adds the access of the cluster to its status, with problems and notes. clearEtcd are the members of etcd
// that are reached without TLS.
func AddTrust(out *metav1.ClusterStatusReply, c *auth.Credentials, clearEtcd []string) {
	access := c.State().Access
	out.Access = access.String()
	alarms := c.Followers.Problems()
	for _, m := range out.GetMetaservers() {
		if !m.GetActive() && c.Followers.Uncertified(m.GetAddress(), time.UnixMilli(m.GetSinceUnixMs())) {
			alarms = append(alarms, alarm.StandbyUncertified.Raise(alarm.With{"name": m.GetName(), "address": m.GetAddress()}))
		}
	}
	addAlarms(out, alarms)
	out.Notes = append(out.Notes, c.Users.Notes()...)
	if p := c.Rotation.Progress(); p != "" {
		out.Notes = append(out.Notes, "The certificate authority is being replaced: "+p+". See ashlar cluster rotate-ca --help.")
	}
	if access == auth.AccessClosed && len(clearEtcd) > 0 {
		out.Notes = append(out.Notes, fmt.Sprintf("The cluster is closed, but etcd (%s) does not use TLS. Any etcd client can change the metadata: "+
			"see docs/security.md.", strings.Join(clearEtcd, ", ")))
	}
}

// Machine returns the message of a machine.
func Machine(m *auth.Machine) *metav1.Machine {
	return &metav1.Machine{
		Id: m.ID, Name: m.Name, Roles: roles(m.Roles), JoinedUnixMs: m.JoinedUnixMs, ExpiresUnixMs: m.ExpiresUnixMs, Authority: m.Authority,
		Address: m.From, Leaving: m.Leaving,
	}
}

func roles(all []trust.Role) []string {
	var out []string
	for _, r := range all {
		out = append(out, string(r))
	}
	return out
}

// User returns the message of a user.
func User(u *auth.User) *metav1.User {
	return &metav1.User{
		Name: u.Name, Role: u.Rank, CreatedUnixMs: u.CreatedUnixMs, ExpiresUnixMs: u.ExpiresUnixMs,
		HasPassword: u.HasPassword(), PasswordExposed: u.PasswordExposed(),
	}
}
