package site

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

var hostGroups = &kind{
	section: "host-groups", noun: "host group", doc: "The targets, by short name or iSCSI name.", command: "ashlar target", removedFirst: true,
	name: lowered(matching(`^([A-Za-z0-9][A-Za-z0-9-]{0,62}|(iqn|eui|naa|IQN|EUI|NAA)\.[A-Za-z0-9.:-]{1,219})$`,
		"up to 63 letters, digits and hyphens, or an iSCSI name")),
	fields: []field{
		{key: "shared", form: boolForm, option: true, doc: "Allows writers outside this group. All must use one file system designed for shared disks."},
	},
	children: []*kind{hosts, luns},
	list:     listGroups,
	create: func(ctx context.Context, c *call) error {
		return c.pending(c.Admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: c.name}))
	},
	remove: func(ctx context.Context, c *call) error {
		r, err := c.Admin.DeleteTarget(ctx, &metav1.DeleteTargetRequest{Iqn: c.name})
		c.Pending(r.GetPendingGateways(), nil)
		return err
	},
}

// anyHost is the entry that admits every initiator.
const anyHost = "*"

// The values of the key chap, besides none.
const chapGenerated, chapChosen = "generated", "chosen"

var credentialKeys = []string{"chap", "chap-user", "mutual-user"}

var hosts = &kind{
	section: "hosts", noun: "host", doc: `The hosts, by initiator name, or "*" for any.`, short: "name", command: "ashlar target", removedFirst: true,
	name: or(anyHost, &form{parse: func(s string) (string, error) {
		name, ok := iscsiname.Fold(s)
		if !ok {
			return "", fmt.Errorf("%.240q is not an iSCSI name: write a host as iqn.1998-01.com.vmware:esx01: NAME", s)
		}
		return name, nil
	}}),
	fields: []field{
		{key: "name", form: lowered(matching(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`, "up to 63 letters, digits, '.', '_' and '-'")), doc: "A readable name."},
		{key: "chap", form: oneOf(chapGenerated, none, chapChosen), doc: "The kind of CHAP secret. chap-user implies chosen. The default for a new host is generated."},
		{key: "chap-user", form: textForm, doc: "The user name of a chosen secret."},
		{key: "chap-secret", form: secretForm, option: true, neededBy: credentialKeys, checkSecret: checkCHAPSecret, doc: "The chosen secret, of 12 to 16 bytes."},
		{key: "mutual-user", form: textForm, doc: "The target's user name for mutual CHAP."},
		{key: "mutual-secret", form: secretForm, option: true, neededBy: credentialKeys, checkSecret: checkCHAPSecret, doc: "The target's secret for mutual CHAP."},
		{key: "long-secrets", form: boolForm, option: true, doc: "Allows secrets of more than 16 bytes, which Windows does not support."},
	},
	check:  checkHost,
	create: allowHost,
	update: allowHost,
	remove: func(ctx context.Context, c *call) error {
		return c.pending(c.Admin.DenyInitiator(ctx, &metav1.DenyInitiatorRequest{Iqn: c.parent.name, Initiator: c.name, Confirmed: &c.confirmed}))
	},
}

var luns = &kind{
	section: "luns", noun: "LUN", doc: "The volumes, by LUN from 0 to 255.", name: numberForm(0, 255), short: "volume",
	command: "ashlar target", ifFixed: "first remove the LUN with ashlar target unmap", removedFirst: true,
	fields: []field{
		{key: "volume", form: nameForm, required: true, fixed: true, refers: "volumes", doc: "The volume."},
		{key: "read-only", form: boolForm, initial: "false", fixed: true, doc: "Whether writes are rejected."},
	},
	check: func(p *planner, want, have *object) {
		volume := want.values["volume"]
		p.take(want, "volume", "volume "+volume)
		group := p.cluster.state.sections["host-groups"].find(want.parent.name)
		if have != nil || group == nil || p.prune {
			return
		}
		for _, other := range group.sections["luns"].all() {
			if other.values["volume"] == volume {
				p.at(want, "volume", "volume %s is LUN %s in the cluster: correct the file, or move it with --prune", volume, other.name)
			}
		}
	},
	create: func(ctx context.Context, c *call) error {
		return c.pending(c.Admin.MapLUN(ctx, &metav1.MapLUNRequest{
			Iqn: c.parent.name, Lun: c.lun(), Volume: c.values["volume"], ReadOnly: c.values.isTrue("read-only"),
			Shared: c.parent.values.isTrue("shared"), RefuseReuse: true,
		}))
	},
	remove: func(ctx context.Context, c *call) error {
		return c.pending(c.Admin.UnmapLUN(ctx, &metav1.UnmapLUNRequest{Iqn: c.parent.name, Lun: c.lun(), Confirmed: &c.confirmed}))
	},
}

func (c *call) lun() uint32 {
	n, _ := strconv.ParseUint(c.name, 10, 8) // the form has checked it
	return uint32(n)
}

// listGroups omits the targets of bindings.
func listGroups(ctx context.Context, c *Cluster, s *section) error {
	known, err := c.load(ctx, volumes)
	if err != nil {
		return err
	}
	r, err := c.Admin.ListTargets(ctx, &metav1.ListTargetsRequest{})
	writers := map[string]int{}
	for _, t := range r.GetTargets() {
		for _, l := range t.GetLuns() {
			if !l.GetReadOnly() && len(t.GetInitiators()) > 0 {
				writers[l.GetVolume()]++
			}
		}
	}
	for _, t := range r.GetTargets() {
		if strings.HasPrefix(t.GetIqn(), adminapi.BindingPrefix) {
			continue
		}
		group := s.add(adminapi.TargetName(t), values{})
		s.byName[t.GetIqn()] = group
		members, mapped := group.open(hosts), group.open(luns)
		var suspended []string
		for _, i := range t.GetInitiators() {
			addHost(members, i)
			if i.GetSuspended() {
				suspended = append(suspended, adminapi.HostName(i))
			}
		}
		if len(suspended) > 0 {
			c.Note("These hosts of %s are suspended since a metadata restore, and have no access: %s. For each, %s.",
				group.name, format.Few(suspended, 10), decideSuspended)
		}
		for _, l := range t.GetLuns() {
			o := mapped.add(fmt.Sprint(l.GetLun()), values{"volume": l.GetVolume(), "read-only": fmt.Sprint(l.GetReadOnly())})
			if o.foreign = known.isForeign(l.GetVolume()); o.foreign {
				group.kept = "a driver or a standby manages its volume " + l.GetVolume()
			}
			if !l.GetReadOnly() && writers[l.GetVolume()] > 1 {
				group.values["shared"] = "true"
			}
		}
		group.foreign = len(mapped.objects) > 0 && !slices.ContainsFunc(mapped.objects, func(o *object) bool { return !o.foreign })
	}
	slices.SortFunc(s.objects, func(a, b *object) int { return strings.Compare(a.name, b.name) })
	return err
}

func (s *section) isForeign(name string) bool {
	o := s.find(name)
	return o != nil && o.foreign
}

const decideSuspended = "use ashlar target allow or ashlar target deny"

func addHost(s *section, i *metav1.Initiator) {
	o := s.add(i.GetName(), values{"chap": none})
	if i.GetSuspended() {
		o.locked = "it is suspended since a metadata restore, and a change would admit it: first " + decideSuspended
	}
	v, file := o.values, s.parent.name+"."+adminapi.HostName(i)
	v.set("name", i.GetHost())
	switch {
	case i.GetChapGenerated():
		v["chap"] = chapGenerated
	case i.GetChapUser() != "":
		v["chap"], o.implied = chapChosen, "chap"
		v["chap-user"], v["chap-secret"] = i.GetChapUser(), fromFile+secretPath(file, "chap")
	}
	if i.GetMutualUser() != "" {
		v["mutual-user"], v["mutual-secret"] = i.GetMutualUser(), fromFile+secretPath(file, "mutual")
	}
}

func checkHost(p *planner, want, have *object) {
	v := want.values
	p.together(want, "chap-user", "chap-secret")
	p.together(want, "chap-secret", "chap-user")
	p.together(want, "mutual-user", "mutual-secret")
	p.together(want, "mutual-secret", "mutual-user")
	if v.has("chap-user") {
		v["chap"] = cmp.Or(v["chap"], chapChosen)
	}
	if have == nil && want.name != anyHost { // the cluster would copy the credentials of the hosts that happen to precede it
		v["chap"] = cmp.Or(v["chap"], chapGenerated)
	}
	if v.has("name") {
		p.take(want, "name", "the name "+v["name"])
	}
	if err := adminapi.CheckInitiator(want.name, nil); err != nil && have == nil {
		p.at(want, "", "%v", err)
	}
	switch {
	case v.has("chap-user") != (v["chap"] == chapChosen):
		p.at(want, "chap", "specify either chap: generated, chap: none, or chap-user with chap-secret")
	case v.has("mutual-user") && v["chap"] == none:
		p.at(want, "mutual-user", "mutual CHAP needs CHAP: remove chap: none")
	case want.name == anyHost && (v.has("name") || v["chap"] == chapGenerated):
		p.at(want, "", "this entry can have neither a name nor a generated secret")
	}
}

func checkCHAPSecret(v values, secret string) error {
	if n := len(secret); n < 12 || n > 255 || n > 16 && !v.isTrue("long-secrets") {
		return fmt.Errorf("the secret has %d bytes: use 12 to 16, or up to 255 with long-secrets: true", n)
	}
	return nil
}

func allowHost(ctx context.Context, c *call) error {
	v := c.values
	credentials := &metav1.BindingCredentials{}
	noCHAP := c.changed["chap"] && v["chap"] == none
	generate := c.changed["chap"] && v["chap"] == chapGenerated
	if c.changed["chap"] || c.changed["chap-user"] || c.changed["mutual-user"] {
		credentials = &metav1.BindingCredentials{
			ChapUser: v["chap-user"], ChapSecret: c.secrets["chap-secret"], MutualUser: v["mutual-user"], MutualSecret: c.secrets["mutual-secret"],
		}
	}
	if c.name == anyHost {
		return c.pending(c.Admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{
			Iqn: c.parent.name, ReplaceCredentials: noCHAP, LongSecrets: v.isTrue("long-secrets"), Shared: c.parent.values.isTrue("shared"), Confirmed: &c.confirmed,
			Initiator: &metav1.Initiator{
				Name: anyHost, ChapUser: credentials.GetChapUser(), ChapSecret: credentials.GetChapSecret(),
				MutualUser: credentials.GetMutualUser(), MutualSecret: credentials.GetMutualSecret(),
			},
		}))
	}
	q := &metav1.AllowHostsRequest{
		Iqn: c.parent.name, Hosts: []*metav1.Host{{Initiator: c.name, Name: v["name"]}}, NoChap: noCHAP, GenerateChap: generate,
		LongSecrets: v.isTrue("long-secrets"), Shared: c.parent.values.isTrue("shared"), Confirmed: &c.confirmed,
	}
	if generate { // this excludes credentials, so those for mutual CHAP take a second call
		if err := c.pending(c.Admin.AllowHosts(ctx, q)); err != nil || !v.has("mutual-user") {
			return err
		}
		q.GenerateChap = false
		q.Confirmed = new(c.confirmed || c.have == nil) // a new host has no credentials to lose
	}
	q.Credentials = credentials
	return c.pending(c.Admin.AllowHosts(ctx, q))
}
