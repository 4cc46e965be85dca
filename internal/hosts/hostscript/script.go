package hostscript

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// Request selects the script of a target.
type Request struct {
	System *System
	// Host is the readable name or the initiator name of one host. Empty selects all hosts, unless they would get each other's secrets.
	Host string
	// Portals replaces the portals that ForTarget would choose.
	Portals []string
}

// Script attaches hosts to a target. The command line prints it as JSON.
//
// A script makes a host match the target: its credentials, its paths and its disks. It keeps these rules:
//
//  1. It changes no setting that other storage of the host uses.
//  2. It ends a working session only while each disk of the session has another working path.
//  3. It replaces the credentials of a working path only while no login with the new ones has failed, and for only one
//     path if no session can be ended to test them. A wrong secret thus costs at most one working path.
//  4. It removes only the paths to addresses that no gateway of the cluster has, and only when all its portals work.
//  5. It fails unless each volume ends as one disk, with a working path through each portal.
type Script struct {
	Target   string   `json:"target"`
	System   string   `json:"system"`
	Portals  []string `json:"portals"`
	FileName string   `json:"file_name"`
	Text     string   `json:"text"`
	// Host is the name of the only host, if one was selected.
	Host string `json:"host,omitempty"`
	// ChapUser is that of the only host, and ChapSecret its secret if the cluster has generated it.
	ChapUser   string `json:"chap_user,omitempty"`
	ChapSecret string `json:"chap_secret,omitempty"`
	// HasSecrets is set if Text has CHAP secrets.
	HasSecrets bool `json:"has_secrets"`
	// Notes are sentences for the administrator.
	Notes []string `json:"notes"`
}

// scriptValues is what differs between the scripts of one system.
type scriptValues struct {
	// group is the name of the target in messages. allow is the command that admits a host, without the initiator name.
	target, group, allow string
	// The host logs in at portals. It keeps the paths that it has to clusterPortals, in which the host "*" is any address.
	portals, clusterPortals []portal
	multipath               multipathUse
	secrets                 secretSource
	// hosts has the entry "*" last.
	hosts   []*metav1.Initiator
	volumes []*metav1.Volume
}

// multipathUse says what a script does about multipath on Linux and Windows. ESXi always has it.
type multipathUse string

const (
	multipathRequired multipathUse = "required"
	// multipathOptional makes a host without multipath log in at one portal.
	multipathOptional multipathUse = "optional"
	multipathUnused   multipathUse = "unused"
)

// ForTarget returns the script that attaches one host of a target, or all if that reveals no host's secret to another. It has
// the secret that the cluster has generated, and asks for any other when it runs.
func ForTarget(ctx context.Context, admin metav1.AdminClient, trust metav1.TrustClient, t *metav1.Target, q Request) (*Script, error) {
	w, err := newTargetWriter(ctx, admin, trust, t, q)
	if err != nil {
		return nil, err
	}
	if q.Host == "" && NeedsHost(t) {
		return nil, fmt.Errorf("each host of %s has a CHAP secret and so a script of its own: add --host NAME for one, or --dir DIR for all", w.values.group)
	}
	if q.Host == "" && !q.System.HasScript() && len(t.GetInitiators()) > 1 {
		return nil, fmt.Errorf("each host of %s has options of its own: add --host NAME for one, or --dir DIR for all", w.values.group)
	}
	return w.script(ctx, q.Host)
}

// ForEachHost returns a script for each host of a target, with distinct file names. It ignores q.Host.
func ForEachHost(ctx context.Context, admin metav1.AdminClient, trust metav1.TrustClient, t *metav1.Target, q Request) ([]*Script, error) {
	w, err := newTargetWriter(ctx, admin, trust, t, q)
	if err != nil {
		return nil, err
	}
	hosts, omitted := printableHosts(t.GetInitiators())
	if len(hosts) == 0 {
		return nil, errors.New(strings.Join(omitted, " "))
	}
	var all []*Script
	taken := map[string]bool{}
	for _, i := range hosts {
		s, err := w.script(ctx, i.GetName())
		if err != nil {
			return nil, err
		}
		for taken[s.FileName] {
			s.FileName = "_" + s.FileName
		}
		taken[s.FileName] = true
		s.Notes = append(s.Notes, omitted...)
		all = append(all, s)
	}
	return all, nil
}

// NeedsHost reports whether one script for all hosts of a target would give a host another's secret.
func NeedsHost(t *metav1.Target) bool {
	return len(t.GetInitiators()) > 1 && slices.ContainsFunc(t.GetInitiators(), (*metav1.Initiator).GetChapGenerated)
}

// targetWriter has what the scripts of one target have in common.
type targetWriter struct {
	admin  metav1.AdminClient
	target *metav1.Target
	system *System
	// values lacks the hosts.
	values scriptValues
	notes  []string
}

func newTargetWriter(ctx context.Context, admin metav1.AdminClient, trust metav1.TrustClient, t *metav1.Target, q Request) (*targetWriter, error) {
	w := &targetWriter{admin: admin, target: t, system: q.System}
	v := &w.values
	*v = scriptValues{target: t.GetIqn(), group: cmp.Or(t.GetName(), t.GetIqn()), multipath: multipathRequired, secrets: fromEnvironment}
	v.allow = "ashlar target allow " + quoteShell(v.group) + " --host"
	r, err := admin.ListGateways(ctx, &metav1.ListGatewaysRequest{})
	if err != nil {
		return nil, err
	}
	v.clusterPortals = clusterPortals(r.GetGateways())
	v.portals, w.notes, err = scriptPortals(ctx, admin, trust, t, r.GetGateways(), q.Portals)
	if err != nil {
		return nil, err
	}
	if len(t.GetInitiators()) == 0 {
		return nil, fmt.Errorf(`target %s has no hosts: add them with "ashlar target allow %[1]s --host NAME=IQN"`, quoteShell(v.group))
	}
	v.volumes, err = targetVolumes(ctx, admin, t)
	return w, err
}

// notInFileNames matches what a host's name loses in the name of its script.
var notInFileNames = regexp.MustCompile(`^[.-]|[^A-Za-z0-9._-]`)

// script returns the script of one host, or of all if host is empty.
func (w *targetWriter) script(ctx context.Context, host string) (*Script, error) {
	v := w.values
	s := &Script{Target: v.target, System: w.system.Key, Notes: slices.Clone(w.notes)}
	for _, p := range v.portals {
		s.Portals = append(s.Portals, p.String())
	}
	hosts, err := scriptHosts(ctx, w.admin, w.target, quoteShell(v.group), host)
	if err != nil {
		return nil, err
	}
	var omitted []string
	v.hosts, omitted = printableHosts(hosts)
	if len(v.hosts) == 0 {
		return nil, errors.New(strings.Join(omitted, " "))
	}
	s.FileName = strings.ReplaceAll(v.group, ":", "-") + "-" + w.system.Key + w.system.scriptSuffix
	if host != "" {
		s.Host = cmp.Or(v.hosts[0].GetHost(), v.hosts[0].GetName())
		s.FileName = notInFileNames.ReplaceAllString(s.Host, "_") + w.system.scriptSuffix
	}
	s.Notes = append(s.Notes, omitted...)
	if len(v.hosts) == 1 {
		s.ChapUser, s.ChapSecret = v.hosts[0].GetChapUser(), v.hosts[0].GetChapSecret()
	}
	s.HasSecrets = slices.ContainsFunc(v.hosts, func(i *metav1.Initiator) bool { return i.GetChapSecret() != "" })
	s.Notes = append(s.Notes, w.system.run)
	if s.HasSecrets {
		s.Notes = append(s.Notes, "A script has the CHAP secret of its host: keep it from other users and hosts, and delete it afterwards.")
	}
	if !w.system.HasScript() {
		q := qemuLogin{v.target, v.portals[0], v.hosts[0]}
		s.Text = q.text(w.target.GetLuns())
		s.Notes = append(s.Notes, q.notes(len(v.portals))...)
		return s, nil
	}
	s.Text = w.system.script(&v)
	s.Notes = append(s.Notes, w.system.secretNotes(v.hosts, v.secrets)...)
	return s, nil
}

// printableHosts omits the hosts whose names have invisible characters, with a note for each. A terminal acts on a control
// character before the shell does. Old metadata may have such names.
func printableHosts(all []*metav1.Initiator) (hosts []*metav1.Initiator, notes []string) {
	for _, i := range all {
		if names := i.GetName() + i.GetChapUser() + i.GetMutualUser(); format.Escape(names) == names {
			hosts = append(hosts, i)
			continue
		}
		notes = append(notes, fmt.Sprintf("The host %q gets no script, because its name or that of its CHAP user has invisible characters: change it.", i.GetName()))
	}
	return hosts, notes
}

// secretNotes says how the script treats the secrets that it does not have.
func (s *System) secretNotes(hosts []*metav1.Initiator, source secretSource) (notes []string) {
	if slices.ContainsFunc(hosts, func(i *metav1.Initiator) bool { return i.GetChapUser() != "" && i.GetChapSecret() == "" }) {
		notes = append(notes, "It asks for a CHAP secret that you have chosen, unless "+source.advice+".")
	}
	if s.Key == "windows" && slices.ContainsFunc(hosts, func(i *metav1.Initiator) bool { return i.GetMutualUser() != "" }) {
		notes = append(notes, "It sets up one-way CHAP, because Windows has one secret for mutual CHAP with all its storage.")
	}
	return notes
}

// scriptHosts returns the entries of the access list for one host or for all, with their generated secrets. group
// names the target in the commands that its errors propose.
func scriptHosts(ctx context.Context, admin metav1.AdminClient, t *metav1.Target, group, host string) ([]*metav1.Initiator, error) {
	hosts := slices.DeleteFunc(slices.Clone(t.GetInitiators()), func(i *metav1.Initiator) bool {
		return host != "" && !strings.EqualFold(host, i.GetName()) && !strings.EqualFold(host, i.GetHost())
	})
	if len(hosts) == 0 {
		return nil, fmt.Errorf(`target %s has no host %q: "ashlar target show %[1]s" lists its hosts`, group, host)
	}
	if slices.ContainsFunc(hosts, (*metav1.Initiator).GetChapGenerated) {
		r, err := admin.ShowHostSecrets(ctx, &metav1.ShowHostSecretsRequest{Iqn: t.GetIqn(), Host: host})
		if err != nil {
			return nil, err
		}
		hosts = r.GetInitiators()
	}
	var named, wildcard []*metav1.Initiator
	for _, i := range hosts {
		if i.GetName() == "*" {
			wildcard = append(wildcard, i)
		} else {
			named = append(named, i)
		}
	}
	return append(named, wildcard...), nil
}

// targetVolumes returns the volumes of a target.
func targetVolumes(ctx context.Context, admin metav1.AdminClient, t *metav1.Target) (volumes []*metav1.Volume, err error) {
	for _, l := range t.GetLuns() {
		v, err := admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: l.GetVolume()})
		if status.Code(err) == codes.NotFound { // it was renamed or deleted just now; the script finds any volume after the login
			continue
		}
		if err != nil {
			return nil, err
		}
		volumes = append(volumes, v)
	}
	return volumes, nil
}
