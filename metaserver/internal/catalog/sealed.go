package catalog

import (
	"cmp"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
)

// SealedTables describes the sealed records of this package.
func SealedTables() []seal.Table {
	listed := seal.TableOf(targetTable, func(_ string, t *TargetRecord) (fields []seal.Field) {
		for _, g := range t.Listed {
			fields = append(fields, g.fields(t.IQN)...)
		}
		return fields
	})
	apart := seal.TableOf(grantTable, func(_ string, g *grantRecord) []seal.Field { return g.fields(g.Target) })
	volumes := seal.TableOf(volumeTable, func(_ string, v *VolumeRecord) []seal.Field { return v.sealedFields() })
	trash := seal.TableOf(trashTable, func(_ string, r *trashRecord) []seal.Field { return r.Volume.sealedFields() })
	return []seal.Table{volumes, trash, listed, apart}
}

// LoginPlace returns the place at which the login for a LUN is sealed. Whoever can only write to etcd therefore cannot redirect it.
func LoginPlace(url string) string { return "lun\x00" + url }

// sealedFields returns the login of a fill from a LUN. v may be nil.
func (v *VolumeRecord) sealedFields() (fields []seal.Field) {
	if v == nil {
		return nil
	}
	for _, f := range v.Clone.Fills() {
		if f.LUN != nil {
			fields = append(fields, seal.Field{Sealed: f.LUN.SealedLogin, Place: LoginPlace(f.LUN.URL), Secrets: seal.Whole(seal.Secret{
				Kind: "san", Subject: "login of volume " + v.Name + " at " + f.LUN.URL,
				Advice:   "Logins at another SAN: change the CHAP secrets there, and put the new ones into FILE.",
				Commands: []string{seal.Command("volume fill", v.Name, "--chap-file", "FILE")},
			})})
		}
	}
	return fields
}

// fields returns the sealed fields of an entry of the target iqn.
func (g *SealedGrant) fields(iqn string) []seal.Field {
	secrets := func(plain string) []seal.Secret { return seal.Whole(g.remedy(iqn))(plain) }
	return []seal.Field{
		{Sealed: g.ChapSecret, Place: seal.Place(iqn, g.Name, seal.Chap), Secrets: secrets},
		{Sealed: g.ChapOldSecret, Place: seal.Place(iqn, g.Name, seal.ChapOld), Secrets: secrets},
		{Sealed: g.MutualSecret, Place: seal.Place(iqn, g.Name, seal.Mutual), Secrets: secrets},
	}
}

// remedy says how to change all secrets of an entry.
func (g *SealedGrant) remedy(iqn string) seal.Secret {
	target := cmp.Or(names.Short(iqn), iqn)
	switch {
	case g.Binding.Generated:
		volume := "naa:" + strings.TrimPrefix(iqn, bindingTargetPrefix)
		return seal.Secret{
			Kind: "binding", Subject: "volume " + volume + " on " + g.Host(),
			Advice: "Generated secrets of bindings change when the volume is attached again. Move or restart its pod or virtual machine, or " +
				"detach and attach it on its host. If the host no longer uses the volume, unbind it.",
			Commands: []string{seal.Command("volume unbind", volume, "--from", g.Host())},
		}
	case g.Generated && IsBindingTarget(iqn):
		volume := "naa:" + strings.TrimPrefix(iqn, bindingTargetPrefix)
		bind := []string{volume, "--to", g.Name}
		if g.Binding.Shared {
			bind = append(bind, "--shared")
		}
		return seal.Secret{
			Kind: "host", Subject: "host " + g.Name + " of volume " + volume,
			Advice: "Generated secrets of bound hosts: for one host at a time, stop using its volumes, unbind all of them and deny it in all " +
				"its groups, bind them again, and run its scripts.",
			Commands: []string{seal.Command("volume unbind", volume, "--from", g.Name), seal.Command("volume bind", bind...)},
		}
	case g.Generated:
		host := cmp.Or(g.HostName, g.Name)
		named := strings.TrimPrefix(g.HostName+"="+g.Name, "=")
		return seal.Secret{
			Kind: "host", Subject: "host " + host + " of " + target,
			Advice: "Generated secrets of host groups: for one host at a time, move its guests away, deny it in all its groups, unbind any volumes " +
				"that are bound to it, allow it again, and run its script.",
			Commands: []string{seal.Command("target deny", target, "--host", host), seal.Command("target allow", target, "--host", named, "--generate-chap")},
		}
	}
	arguments := []string{target, "--initiator", g.Name, "--chap-user", g.ChapUser, "--chap-secret-file", "FILE"}
	if g.MutualUser != "" {
		arguments = append(arguments, "--mutual-user", g.MutualUser, "--mutual-secret-file", "MUTUAL-FILE")
	}
	return seal.Secret{
		Kind: "chap", Subject: "initiator " + g.Name + " of " + target, Commands: []string{seal.Command("target allow", arguments...)},
		Advice: "CHAP secrets that you chose: put a new one into FILE, and give it to the host too. With --chap-old-secret-file, " +
			"the host can log in meanwhile.",
	}
}

// BindsExposed reports whether a volume has a binding whose generated secret the holder of an earlier seal key may know.
func (ts *Targets) BindsExposed(v *VolumeRecord) bool {
	ts.mu.RLock()
	defer ts.mu.RUnlock()
	t := ts.mu.targets[v.BindingTarget()]
	return t != nil && slices.ContainsFunc(t.Grants, func(sealed SealedGrant) bool {
		g, err := ts.secrets.open(t.IQN, sealed)
		return err == nil && ts.renewed(g, true) != g
	})
}

// renewed returns an entry without a generated secret that the holder of an earlier seal key may know. Unless the volume is
// idle, its host may still log in with that secret, so it stays valid as the old one.
func (ts *Targets) renewed(g Grant, idle bool) Grant {
	if !g.Binding.Generated {
		return g
	}
	if ts.secrets.Sealer.Exposed(g.ChapSecret) {
		g.ChapOldSecret = cmp.Or(g.ChapOldSecret, g.ChapSecret)
		g.ChapSecret = newSecret()
	}
	if idle && ts.secrets.Sealer.Exposed(g.ChapOldSecret) {
		g.ChapOldSecret = ""
	}
	return g
}
