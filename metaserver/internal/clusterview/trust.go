package clusterview

import (
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// accesses maps each access mode to its API value.
var accesses = map[auth.Access]metav1.Access{
	auth.AccessOpen: metav1.Access_ACCESS_OPEN, auth.AccessMixed: metav1.Access_ACCESS_MIXED,
	auth.AccessClosed: metav1.Access_ACCESS_CLOSED,
}

// Access decodes an access mode. It accepts only those of a cluster with a certificate authority.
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

// Trust converts the trust state to the message that every daemon receives.
func Trust(cluster [16]byte, s *auth.State) *metav1.TrustState {
	out := &metav1.TrustState{Revision: s.Revision, ClusterId: cluster[:], Access: accesses[s.Access], EncryptData: s.EncryptData}
	out.Chunkservers = s.Chunkservers
	if s.Valid != nil {
		out.UserCredentials = &metav1.UserCredentials{Ids: s.Valid.IDs}
	}
	if len(s.Revoked) > 0 {
		out.Revocations = &metav1.Revocations{Ids: s.Revoked}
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

// MachineTrust is Trust for a machine with some roles. It includes the sealed disk key for a metaserver.
func MachineTrust(cluster [16]byte, s *auth.State, roles []trust.Role) *metav1.TrustState {
	out := Trust(cluster, s)
	if s.DiskKey != nil && slices.Contains(roles, trust.Metaserver) {
		out.DiskKey = &metav1.SealedDiskKey{Sum: s.DiskKey.Sum, Sealed: s.DiskKey.Sealed, Earlier: s.DiskKey.Earlier}
	}
	return out
}

// TrustState is the inverse of MachineTrust. The result lacks the authorities' keys.
func TrustState(m *metav1.TrustState) *auth.State {
	s := &auth.State{Revision: m.GetRevision(), Access: auth.AccessMixed, EncryptData: m.GetEncryptData(), Chunkservers: m.GetChunkservers()}
	if m.GetAccess() == metav1.Access_ACCESS_CLOSED {
		s.Access = auth.AccessClosed
	}
	if v := m.GetUserCredentials(); v != nil {
		s.Valid = &auth.ValidIDs{IDs: v.GetIds()}
	}
	s.Revoked = m.GetRevocations().GetIds()
	if g := m.GetGrace(); g != nil {
		s.Grace = &auth.Grace{ExpiredAfterUnixMs: g.GetExpiredAfterUnixMs(), FromUnixMs: g.GetFromUnixMs(), UntilUnixMs: g.GetUntilUnixMs()}
	}
	if k := m.GetDiskKey(); k != nil {
		s.DiskKey = &auth.DiskKey{Sum: k.GetSum(), Sealed: k.GetSealed(), Earlier: k.GetEarlier()}
	}
	for _, der := range m.GetAuthorities() {
		s.Authorities = append(s.Authorities, auth.Authority{Certificate: der})
	}
	for _, id := range m.GetRemoved() {
		s.Removed = append(s.Removed, auth.Removal{ID: id, Revision: m.GetRevision()})
	}
	return s
}

// RevocationsReport decodes a daemon's report. It returns nil for nil.
func RevocationsReport(m *metav1.RevocationsReport) *auth.RevocationsReport {
	if m == nil {
		return nil
	}
	return &auth.RevocationsReport{Sum: m.GetSum(), HasIDs: m.GetList() != nil, IDs: m.GetList().GetIds()}
}

// AccessOf converts an access mode to its API value.
func AccessOf(a auth.Access) metav1.Access { return accesses[a] }

// Joined builds the response to a machine that has been issued a certificate.
func Joined(cluster [16]byte, s *auth.State, m *auth.Signed) *metav1.JoinReply {
	return &metav1.JoinReply{Certificate: m.Certificate, Lineage: m.Lineage, Trust: MachineTrust(cluster, s, m.Machine.Roles), Machine: Machine(m.Machine)}
}

// Machine converts a machine to its API message.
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

// User converts a user to its API message.
func User(u *auth.User) *metav1.User {
	return &metav1.User{
		Name: u.Name, Role: u.Rank, CreatedUnixMs: u.CreatedUnixMs, ExpiresUnixMs: userExpiry(u),
		HasPassword: u.HasPassword(), PasswordExposed: u.PasswordExposed(), Prefix: u.Prefix, Quota: u.Quota,
		OverlapEndsUnixMs: u.OverlapEnd(),
	}
}

// userExpiry returns when a user's token expires. For an expired one that is never in the future, even if the clock has gone back.
func userExpiry(u *auth.User) int64 {
	if now := time.Now().UnixMilli(); u.Expired && u.ExpiresUnixMs > now {
		return min(u.CreatedUnixMs, now)
	}
	return u.ExpiresUnixMs
}
