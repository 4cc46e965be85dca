package catalog

import (
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

// A binding is an entry in the access list of a volume's own target, which has the volume as LUN 0. It has no record of
// its own, so it cannot disagree with the access list. metaserver/DESIGN.md ("Bindings") has the invariants.

const (
	// bindingTargetPrefix and the NAA designator are the name of a volume's own target.
	bindingTargetPrefix = "iqn.2026-11.dev.ashlar:v."
	// hostMax and noteMax bound a binding's host and note, in bytes.
	hostMax, noteMax = 253, 512
)

// Binding is the part of an access entry that Targets.Bind adds. Entries that were made in another way, and old ones,
// have the zero value.
type Binding struct {
	// Number is never reused.
	Number uint64 `json:"number"`
	// Host is in lower case.
	Host          string `json:"host"`
	Shared        bool   `json:"shared,omitempty"`
	Note          string `json:"note,omitempty"`
	CreatedUnixMs int64  `json:"created_unix_ms"`
	// Generated means that the metaserver chose the CHAP secret, and may therefore return it.
	Generated bool `json:"generated,omitempty"`
}

// BindingTarget returns the name of the volume's own target.
func (v *VolumeRecord) BindingTarget() string {
	return bindingTargetPrefix + hex.EncodeToString(v.NAA[:])
}

// Host returns the host of the entry's binding, or else the initiator's name.
func (g *SealedGrant) Host() string { return cmp.Or(g.Binding.Host, g.Name) }

// ReadableName returns the name that the entry's host has in a group, or "". An initiator name that belongs to a volume says
// nothing about a host, so such an entry has the host of its binding.
func (g *SealedGrant) ReadableName() string {
	if g.HostName != "" || !g.passesOn() {
		return g.HostName
	}
	return g.Binding.Host
}

// passesOn reports whether the entry's initiator name belongs to a volume, and so passes from host to host.
func (g *SealedGrant) passesOn() bool {
	return g.Binding.Number != 0 && strings.HasPrefix(g.Name, iscsiname.VolumePrefix)
}

// HasGeneratedSecret reports whether the metaserver has chosen the secret with which a host logs in under its own name.
func (g *SealedGrant) HasGeneratedSecret() bool {
	return g.Generated || g.Binding.Generated && !g.passesOn()
}

// BindRequest asks for a binding.
type BindRequest struct {
	Volume, Host, Note string
	Shared             bool
	// Grant has the initiator's name, which is empty for a name of the volume, and the credentials.
	Grant Grant
	// Generate ignores the credentials in Grant. A new binding gets generated ones, and an existing one keeps its own.
	Generate bool
	// PerHost makes a generated secret the one that the host has for its other volumes.
	PerHost bool
	// Reuse is as in Consent.
	Reuse bool
	// Limited means that the caller is a limited user.
	Limited bool
	// Idle means that no host is logged in to the volume. It is needed only if Targets.BindsExposed.
	Idle bool
}

// plain reports whether the request only names a host by its own initiator name, as the command line does. Call Check first.
func (q *BindRequest) plain() bool {
	return q.Host == q.Grant.Name && (!q.Generate || q.usesHostSecret()) && q.Note == ""
}

// usesHostSecret reports whether a generated secret is to be the one that the host has in its groups. A limited user
// must not learn that one.
func (q *BindRequest) usesHostSecret() bool {
	return q.PerHost && !q.Limited && q.Grant.Name != "" && q.Grant.Name != anyInitiator
}

// removedBy reports whether an unbind of a host, or of all if it is empty, removes the entry. A number other than 0 must be the binding's.
func (g *SealedGrant) removedBy(host string, number uint64) bool {
	host = strings.ToLower(host)
	return (host == "" || host == g.Host() || host == g.Name) && (number == 0 || number == g.Binding.Number)
}

// Unbinds returns a function that reports whether an initiator would lose its access with the entries that Unbind would remove.
func (t *TargetRecord) Unbinds(host string, number uint64) func(initiator string) bool {
	left := *t
	left.Grants = slices.DeleteFunc(slices.Clone(t.Grants), func(g SealedGrant) bool { return g.removedBy(host, number) })
	return func(initiator string) bool { return !left.admits(initiator) }
}

// Check validates the request and folds its names to lower case.
func (q *BindRequest) Check() error {
	q.Host = strings.ToLower(q.Host)
	if q.Grant.Name != "" || q.Host == "" && !q.Generate {
		if err := q.Grant.check(); err != nil {
			return err
		}
	}
	invisible := func(r rune) bool { return r <= ' ' || r > '~' }
	switch {
	case q.Host == "":
		return apierr.New(apierr.Invalid, "the host name is missing")
	case q.Host != q.Grant.Name && (len(q.Host) > hostMax || strings.ContainsFunc(q.Host, invisible)):
		return apierr.New(apierr.Invalid, "%.80q is not a host name: use up to %d printable ASCII characters without spaces", q.Host, hostMax)
	case len(q.Note) > noteMax:
		return apierr.New(apierr.Invalid, "a binding's note must be at most %d bytes long, not %d", noteMax, len(q.Note))
	case q.Grant.Replace && q.Generate:
		return apierr.New(apierr.Invalid, "replace_credentials requires credentials: send an empty message to remove CHAP")
	case q.Grant.Name == "" && !q.Generate:
		return apierr.New(apierr.Invalid, "an initiator name of the volume needs a new secret for each host: "+
			"omit the credentials, or specify the host's own initiator name")
	case strings.HasPrefix(q.Grant.Name, iscsiname.VolumePrefix):
		return apierr.New(apierr.Invalid, "the name %s belongs to a volume: specify the host's own initiator name", q.Grant.Name)
	}
	return names.Printable("the note", q.Note)
}

// checkWildcard rejects an entry with which a limited user would add a volume to the discovery of every host. An entry
// that already does so stays valid. old may be nil.
func (q *BindRequest) checkWildcard(old *SealedGrant, g *Grant) error {
	wasOpen := old != nil && old.ChapUser == ""
	if !q.Limited || g.Name != anyInitiator || g.ChapUser != "" || wasOpen {
		return nil
	}
	return apierr.New(apierr.Denied, "a limited user cannot bind a volume to * without CHAP, because the hosts of other users would "+
		"discover it: specify the host's initiator name, or a CHAP user and secret")
}

// existing returns the entry of t that the request repeats, or nil. It returns an error if an entry excludes the request.
func (q *BindRequest) existing(volume string, t *TargetRecord) (own *SealedGrant, err error) {
	for i := range t.Grants {
		g := &t.Grants[i]
		unbind := fmt.Sprintf("ashlar volume unbind %s --from %s", volume, names.Shell(g.Host()))
		sameHost := g.Host() == q.Host
		sameName := g.Name == q.Grant.Name
		switch {
		case sameHost && q.Grant.Name == "" && g.passesOn(), sameName && (sameHost || g.Host() == g.Name || q.Host == g.Name):
			own = g
		case sameHost, g.Name == q.Host:
			return nil, apierr.New(apierr.Precondition, "volume %q is bound to %s with the initiator name %s: unbind it first (%s)",
				volume, g.Host(), g.Name, unbind)
		case sameName:
			return nil, apierr.New(apierr.Precondition, "volume %q is bound to %s, which has the same initiator name: "+
				"give each host its own name, or unbind it first (%s)", volume, g.Host(), unbind)
		case !q.Shared && q.Grant.Name != "" && !g.passesOn():
			return nil, apierr.New(apierr.Precondition, "volume %q is bound to %s: unbind it first (%s). If the hosts use a cluster file system, %s",
				volume, g.Host(), unbind, action.Shared.Say("add --shared"))
		case !q.Shared:
			return nil, apierr.New(apierr.Precondition, "volume %q is bound to %s: unbind it first (%s)", volume, g.Host(), unbind)
		}
	}
	return own, nil
}

// freeInitiator returns the first of the volume's initiator names that t does not have. The volume's copysets remember
// each name, so names are reused.
func freeInitiator(v *VolumeRecord, t *TargetRecord) string {
	for n := 0; ; n++ {
		name := iscsiname.VolumePrefix + hex.EncodeToString(v.NAA[:]) + "." + strconv.Itoa(n)
		if _, taken := t.search(name); !taken {
			return name
		}
	}
}

// newSecret returns a CHAP secret of 16 characters, the most that Windows accepts. It begins with a letter, so that no
// program takes it for an option or a hexadecimal number. It has only letters and digits, which is what vSphere documents.
func newSecret() string {
	for {
		var b [12]byte
		_, _ = rand.Read(b[:]) // crypto/rand.Read never fails: it crashes the process instead
		s := base64.RawURLEncoding.EncodeToString(b[:])
		if unicode.IsLetter(rune(s[0])) && !strings.ContainsAny(s, "-_") {
			return s
		}
	}
}

// newBindingNumber allocates a binding number. These share the counter of the initiator ids, which recovery raises.
func (ts *Targets) newBindingNumber(x *metastore.Tx) uint64 { return uint64(ts.cat.newInitiator(x)) }

// endReservations ends the reservations under the names that removed entries of t give back to the target's volume.
func (ts *Targets) endReservations(x *metastore.Tx, t *TargetRecord, removed ...SealedGrant) {
	var initiators []string
	for _, g := range removed {
		if g.passesOn() {
			initiators = append(initiators, g.Name)
		}
	}
	if len(initiators) == 0 {
		return
	}
	naa, ok := parseNAA(naaPrefix + strings.TrimPrefix(t.IQN, bindingTargetPrefix))
	if !ok {
		return
	}
	if id, live := ts.cat.Volumes.mu.naas[naa]; live {
		ts.cat.Reservations.end(x, id, initiators...)
		return
	}
	for id, v := range ts.cat.Trash.mu.volumes {
		if v.NAA == naa {
			ts.cat.Reservations.end(x, id, initiators...)
		}
	}
}
