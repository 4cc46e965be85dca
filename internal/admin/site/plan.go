package site

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// The actions of a Change.
const (
	Create = "create"
	Update = "update"
	Remove = "remove"
)

// Change is the creation, update or removal of one object.
type Change struct {
	Action string `json:"action"`
	// Section is the object's section in the file. Group is set for a host or a LUN.
	Section string `json:"section"`
	Group   string `json:"group"`
	Name    string `json:"name"`
	// Line is 0 for a removal.
	Line        int          `json:"line"`
	Differences []Difference `json:"differences"`

	call *call
	run  func(context.Context, *call) error
}

// Difference is a key that changes. From or To is empty if it has no value. A secret appears as its source.
type Difference struct {
	Key  string `json:"key"`
	From string `json:"from"`
	To   string `json:"to"`
}

// Make makes the change. confirmed accepts the harm about which the commands ask.
func (c *Change) Make(ctx context.Context, confirmed bool) error {
	c.call.confirmed = confirmed
	return c.run(ctx, c.call)
}

// Harm returns an effect to which the user has to agree although the metaserver does not ask, or "".
func (c *Change) Harm() string { return c.call.harm }

// Subject names the action and the object.
func (c *Change) Subject() string { return c.Action + " " + c.call.object.String() }

// Command returns the group of commands for the object, which have the flags that override a refusal.
func (c *Change) Command() string { return c.call.kind.command }

// String describes the change in one line.
func (c *Change) String() string {
	var parts []string
	for _, d := range c.Differences {
		if c.Action == Create {
			parts = append(parts, d.Key+" "+format.OrDash(d.To))
		} else {
			parts = append(parts, d.Key+" "+format.OrDash(d.From)+" -> "+format.OrDash(d.To))
		}
	}
	return strings.TrimSuffix(c.Subject()+": "+strings.Join(parts, ", "), ": ")
}

// planner compares a file with a cluster.
type planner struct {
	problems
	file    *File
	cluster *Cluster
	prune   bool
	// The changes are made in this order.
	first, changes, last []*Change
	// taken maps what only one object can have to that object.
	taken map[string]*object
}

// Plan checks a file against a cluster, reads the secrets that are needed, and returns the changes in the order in which to
// make them. With prune, they also remove what the file's sections omit.
func Plan(ctx context.Context, c *Cluster, f *File, prune bool) ([]*Change, error) {
	p := &planner{problems: problems{file: f.name}, file: f, cluster: c, prune: prune, taken: map[string]*object{}}
	for _, k := range root.children {
		if f.root.sections[k.section] == nil {
			continue
		}
		if _, err := c.load(ctx, k); err != nil {
			return nil, err
		}
		for _, other := range k.needs {
			// If the caller may not list them, only the metaserver checks the name.
			if _, err := c.load(ctx, root.child(other)); err != nil && !mayNotList(err) {
				return nil, err
			}
		}
	}
	p.children(f.root, &c.state)
	slices.Reverse(p.last)
	return slices.Concat(p.first, exceptionsFirst(p.changes), p.last), p.err()
}

// children compares the sections that want has. have may be nil.
func (p *planner) children(want, have *object) {
	for _, k := range want.kind.children {
		wanted := want.sections[k.section]
		if wanted == nil {
			continue
		}
		var existing *section
		if have != nil {
			existing = have.sections[k.section]
		}
		kept := map[*object]*object{}
		for _, o := range wanted.objects {
			old := existing.find(o.name)
			if old != nil && kept[old] != nil {
				p.at(o, "", "this is another name of %s in line %d: keep only one", kept[old].name, kept[old].line)
			}
			kept[old] = o
			p.object(o, old)
		}
		var stay []string
		for _, o := range existing.all() {
			switch {
			case !p.prune || kept[o] != nil || o.foreign:
			case o.kept != "":
				p.cluster.Note("The %s is not in the file, and stays: %s.", o, o.kept)
				for _, lun := range o.sections["luns"].all() {
					if !lun.foreign {
						p.remove(lun)
					}
				}
			case k.remove == nil:
				stay = append(stay, o.name)
			default:
				p.remove(o)
			}
		}
		if len(stay) > 0 {
			p.cluster.Note("These %s are not in the file, and stay: %s. Only %s delete deletes them.", k.section, format.Few(stay, 10), k.command)
		}
	}
}

func (p *planner) object(want, have *object) {
	k := want.kind
	if k.check != nil {
		k.check(p, want, have)
	}
	for _, f := range k.fields {
		if f.refers != "" && want.values[f.key] != "" {
			p.refer(want, f.key, f.refers, want.values[f.key])
		}
	}
	differences := p.compare(want, have)
	if want.unfinished != nil {
		differences = append(differences, *want.unfinished)
	}
	if have != nil && have.locked != "" && len(differences) > 0 {
		p.at(want, "", "%s", have.locked)
	}
	if have == nil || len(differences) > 0 {
		c := p.change(Create, want, k.create)
		if have != nil {
			c.Action, c.run, c.call.have = Update, k.update, have
		}
		c.Differences = append(c.Differences, differences...)
		for _, d := range differences {
			c.call.changed[d.Key] = true
		}
		p.readSecrets(c.call)
		p.changes = append(p.changes, c)
	}
	p.children(want, have)
}

// compare returns the differences. When pruning, it first gives want the initial values that it omits.
func (p *planner) compare(want, have *object) (out []Difference) {
	var old values
	if have != nil {
		old = have.values
	}
	for _, f := range want.kind.fields {
		if p.prune && f.initial != "" && !f.fixed && !want.values.has(f.key) && old.has(f.key) && !have.foreign {
			want.values[f.key] = f.initial
		}
		from, to := cmp.Or(old[f.key], f.initial), want.values[f.key]
		switch {
		case f.form == labelsForm:
			out = append(out, compareLabels(want.values, old, p.prune)...)
		case !want.values.has(f.key) || f.option || from == to && (from != "" || have != nil):
		case have != nil && f.same != nil && f.same(to, from):
		case have != nil && f.fixed:
			p.at(want, f.key, "%s is %s in the cluster, and apply cannot change it to %s: correct the file, or %s",
				f.key, cmp.Or(from, "not set"), to, want.kind.ifFixed)
		default:
			out = append(out, Difference{f.key, old[f.key], to})
		}
	}
	return out
}

func (p *planner) change(action string, o *object, run func(context.Context, *call) error) *Change {
	return &Change{
		Action: action, Section: o.kind.section, Group: o.parent.name, Name: o.name, Line: o.line, Differences: []Difference{},
		call: &call{Cluster: p.cluster, object: o, file: p.file, changed: map[string]bool{}}, run: run,
	}
}

// remove removes an object of the cluster, after its children.
func (p *planner) remove(o *object) {
	for _, k := range o.kind.children {
		for _, child := range o.sections[k.section].all() {
			p.remove(child)
		}
	}
	c := p.change(Remove, o, o.kind.remove)
	if key := o.kind.short; o.values.has(key) { // the number of a LUN does not say what hosts lose
		c.Differences = append(c.Differences, Difference{Key: key, From: o.values[key]})
	}
	if o.kind.removedFirst {
		p.first = append(p.first, c)
	} else {
		p.last = append(p.last, c)
	}
}

// refer checks that a name will be in a section.
func (p *planner) refer(o *object, key, section, name string) {
	k := p.file.root.kind.child(section)
	wanted, existing := p.file.root.sections[section], p.cluster.state.sections[section]
	switch {
	case wanted.find(name) != nil || existing == nil:
	case existing.find(name) == nil:
		p.at(o, key, "there is no %s %s in the file or in the cluster: add it to %s", k.noun, name, section)
	case p.prune && wanted != nil && k.remove != nil:
		p.at(o, key, "--prune would remove %s %s: add it to %s", k.noun, name, section)
	}
}

// take reports a problem if another object already has something.
func (p *planner) take(o *object, key, what string) {
	id := o.kind.section + "\x00" + o.parent.name + "\x00" + what
	if other := p.taken[id]; other != nil {
		p.at(o, key, "%s already belongs to %s in line %d: keep only one", what, other, other.line)
	}
	p.taken[id] = o
}

// together reports a problem if an object has the first key, but not the others.
func (p *planner) together(o *object, key string, others ...string) {
	for _, other := range others {
		if o.values.has(key) && !o.values.has(other) {
			p.at(o, key, "%s also needs %s", key, other)
		}
	}
}

// readSecrets reads the secrets that a change needs.
func (p *planner) readSecrets(c *call) {
	c.secrets = map[string]string{}
	for _, f := range c.kind.fields {
		needed := c.have == nil || slices.ContainsFunc(f.neededBy, func(key string) bool { return c.changed[key] })
		if f.form != secretForm || !needed || !c.values.has(f.key) {
			continue
		}
		text, err := p.file.readSecret(c.values[f.key], f.key == "ca" || f.key == "key")
		if f.key == "key" {
			err = checkKey(c.object, text, err)
		}
		if err == nil && f.checkSecret != nil {
			err = f.checkSecret(c.values, text)
		}
		if errors.Is(err, fs.ErrNotExist) {
			err = fmt.Errorf("%w: put the secret there", err)
		}
		if err != nil {
			p.at(c.object, f.key, "%s: %v", f.key, err)
		}
		c.secrets[f.key] = text
	}
}
