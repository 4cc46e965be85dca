package auth

import (
	"context"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// predecessorsMax bounds the lineage of an authority. A user whose context misses more rotations needs a new token.
const predecessorsMax = 8

// addAuthority adds a new authority to s. The signer of old signs it, if its key can be unsealed.
func (c *Credentials) addAuthority(s, old *State) error {
	next := Authority{Revision: s.Revision}
	predecessor, err := c.signer(old)
	if err == nil {
		all := old.Authorities[0].lineage()
		next.Predecessors = all[:min(len(all), predecessorsMax)]
	}
	a, err := trust.NewAuthority(c.o.Cluster, predecessor, c.o.Now())
	if err != nil {
		return err
	}
	key, err := a.Key()
	if err != nil {
		return err
	}
	next.Certificate, next.Key = a.Certificate.Raw, c.o.Sealer.Seal(string(key), seal.AuthorityPlace(a.Certificate.Raw))
	s.Authorities = append(s.Authorities, next)
	return nil
}

// ErrNoSealKey is returned when an authority has to be created and there is no seal key.
var ErrNoSealKey = apierr.New(apierr.Precondition, "the metaservers have no seal-key-file, which is needed to protect the certificate authority's key: create the file with "+
	"\"(umask 077; openssl rand -hex 32 > FILE)\", set seal-key-file to a copy of it on each metaserver, restart them, and retry")

// Rotation replaces the certificate authority. Each step is stored as a State, so the next metaserver can resume it.
//
//	old, new   the new authority is distributed to all machines
//	new, old   the new authority signs, and all machines renew their certificates
//	new        connections with certificates of the old authority are closed
type Rotation struct{ c *Credentials }

// RotateAuthority starts a rotation, unless one is in progress. With force, the rotation does not wait for silent
// machines.
func (r *Rotation) RotateAuthority(ctx context.Context, force bool) error {
	c := r.c
	return c.update(ctx, func(x *metastore.Tx) error {
		s := c.State().next(c.o.Now())
		switch {
		case s.Access == AccessOpen:
			return errOpen
		case c.o.Sealer == nil:
			return ErrNoSealKey
		}
		newest := &State{Authorities: s.Authorities[s.newest():]}
		if _, err := c.signer(newest); err != nil || len(s.Authorities) == 1 {
			if err := c.addAuthority(s, s); err != nil {
				return err
			}
		} else if s.Forced || !force {
			return nil
		}
		s.Forced = force
		c.uninvite(x)
		c.put(x, s)
		return nil
	})
}

// Restart starts a rotation at its second step if the signer's key is lost. The other machines do not trust the new
// authority and have to join again.
func (r *Rotation) Restart(ctx context.Context) error {
	c := r.c
	return c.update(ctx, func(x *metastore.Tx) error {
		s := c.State().next(c.o.Now())
		if _, lost := c.signer(s); lost == nil || c.o.Sealer == nil {
			return lost
		}
		if err := c.addAuthority(s, s); err != nil {
			return err
		}
		slices.Reverse(s.Authorities)
		c.put(x, s)
		return nil
	})
}

// awaited returns the names of the machines that the next step of s waits for.
func (r *Rotation) awaited(s *State) []string {
	at := s.newest()
	a := s.Authorities[at]
	return r.c.Followers.behind(!s.Forced, func(p *Report) bool { return p.Revision >= a.Revision && (at > 0 || a.is(p.Authority)) })
}

// Progress describes the progress of the rotation, or returns "" if there is none.
func (r *Rotation) Progress() string {
	s := r.c.State()
	if len(s.Authorities) < 2 {
		return ""
	}
	text := "step 1 of 2, distributing the new authority to the machines"
	if s.newest() == 0 {
		text = "step 2 of 2, renewing the machines' certificates"
	}
	if names := r.awaited(s); len(names) > 0 {
		text += "; waiting for " + awaited.List("machine", names, func(name string) string { return name })
	}
	return text
}

// step takes the next step if no machine is behind.
func (r *Rotation) step(ctx context.Context) error {
	c := r.c
	if len(c.State().Authorities) < 2 || !c.Followers.Complete() {
		return nil
	}
	return c.update(ctx, func(x *metastore.Tx) error {
		s := c.State().next(c.o.Now())
		switch at := s.newest(); {
		case len(r.awaited(s)) > 0:
			return nil
		case at > 0:
			s.Authorities[0], s.Authorities[at] = s.Authorities[at], s.Authorities[0]
		default:
			s.Authorities = s.Authorities[:1]
			s.Forced = false
			s.Removed = slices.DeleteFunc(s.Removed, func(r Removal) bool { return r.Revision < s.Authorities[0].Revision })
		}
		c.put(x, s)
		return nil
	})
}
