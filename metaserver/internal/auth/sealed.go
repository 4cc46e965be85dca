package auth

import (
	"context"

	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
)

// SealedTables describes the sealed records of this package.
func SealedTables() []seal.Table {
	passwords := seal.TableOf(passwordTable, func(user string, p *userPassword) []seal.Field {
		return []seal.Field{{Sealed: p.Sealed, Place: seal.PasswordPlace(user), Secrets: seal.Whole(seal.Secret{
			Kind: "password", Subject: "user " + user, Advice: "Console passwords: set new ones.", Commands: []string{seal.Command("user password", user)},
		})}}
	})
	authorities := seal.TableOf(stateTable, func(_ string, s *State) (fields []seal.Field) {
		for _, a := range s.Authorities {
			fields = append(fields, seal.Field{Sealed: a.Key, Place: seal.AuthorityPlace(a.Certificate), Secrets: seal.Whole(seal.Secret{
				Kind: "authority", Subject: "certificate authority", Advice: "The certificate authority: replace it.",
				Commands: []string{seal.Command("cluster rotate-ca")},
			})})
		}
		return fields
	})
	diskKey := seal.TableOf(diskKeyTable, func(_ string, k *DiskKey) []seal.Field {
		replaced := func(string) []seal.Secret { return nil }
		return []seal.Field{
			{Sealed: k.Sealed, Place: diskKeyPlace, Secrets: diskKeySecrets},
			{Sealed: k.Earlier, Place: earlierDiskKeysPlace, Secrets: replaced},
		}
	})
	return []seal.Table{authorities, passwords, diskKey} // Start refreshes State.DiskKey from its record
}

// diskKeySecrets describes the disk key. It stays exposed only while the feature level does not permit another one.
func diskKeySecrets(plain string) []seal.Secret {
	s := seal.Secret{
		Value: plain, Kind: "disk-key", Subject: "disk key", Commands: []string{seal.Command("cluster upgrade finish")},
		Advice: "The key of the encrypted disks: the cluster replaces it when the upgrade is finished. Until then it opens new disks too.",
	}
	if plain == "" {
		s.Advice = "The key of the encrypted disks: restore it from a recovery key file."
		s.Commands = []string{seal.Command("metadata restore-disk-key", "FILE")}
	}
	return []seal.Secret{s}
}

// ReplaceExposed works towards a State without an authority whose key an earlier seal key has sealed, and reports whether that
// is reached. A rotation that was already in progress ends with such an authority, so another one follows.
func (r *Rotation) ReplaceExposed(ctx context.Context, force bool) (done bool, err error) {
	s := r.c.State()
	switch len(s.Authorities) {
	case 0:
		return true, nil
	case 1:
		a := s.Authorities[0]
		key, err := r.c.o.Sealer.Open(a.Key, seal.AuthorityPlace(a.Certificate))
		if err == nil && !r.c.o.Sealer.Exposed(key) {
			return true, nil
		}
	default:
		if s.Forced || !force {
			return false, nil
		}
	}
	return false, r.RotateAuthority(ctx, force)
}
