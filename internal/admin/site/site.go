// Package site reads, prints and applies a site file: the configuration of a cluster in YAML.
//
// Each kind of object has a table with its keys, and with the API calls that list, create, update and remove it. Everything
// else works from these tables. The file and the cluster become the same tree of objects, in which a value is text in its
// canonical form, so that equal settings have equal text.
//
//	forms.go    the forms of values
//	read.go     the file → objects
//	cluster.go  the cluster → objects
//	write.go    objects → the file
//	plan.go     two trees → changes
//	secret.go   secrets in files and the environment
//	schema.go   the JSON Schema
//	kind_*.go   the tables
//
// Invariants:
//
//  1. Only Change.Make changes anything, in the cluster or in a file.
//  2. A plan depends on no record of an earlier run, other than the files of keys and tokens. After any call of a change, a new
//     plan has what remains.
//  3. The metaserver decides what is safe. No call sets a field that overrides a refusal, except for a confirmation by the user
//     and the keys shared, existing and long-secrets.
//  4. No table can remove a volume.
package site

import (
	"context"
	"slices"
)

// kind describes one kind of object.
type kind struct {
	// section is the key of these objects in their parent. noun names one of them in messages.
	section, noun, doc string
	// name is the form of their names. Without it, the section itself is the only object.
	name   *form
	fields []field
	// short is the key whose value may stand for the whole object.
	short    string
	children []*kind
	// needs lists the sections in which these objects name others. The table or the key refers checks the names.
	needs []string
	// command makes the changes that the file cannot.
	command string
	// ifFixed says how to change a fixed key.
	ifFixed string
	// removedFirst is set if a removal can be a precondition of another change.
	removedFirst bool

	// list adds the cluster's objects to a section of the root, with their children.
	list func(context.Context, *Cluster, *section) error
	// check reports what the forms of single values cannot. have is nil for a new object. It may be nil.
	check func(p *planner, want, have *object)
	// remove is nil if objects are never removed.
	create, update, remove func(context.Context, *call) error
}

// field describes a key of an object.
type field struct {
	key, doc string
	form     *form
	// initial is the value of a new object that omits the key. It is not printed, and pruning restores it. Without it, the
	// cluster decides, and an omitted key always stays as it is.
	initial  string
	required bool
	// fixed means that no update can change it.
	fixed bool
	// option means that it affects calls, but is not compared.
	option bool
	// refers is the section in which the value is a name.
	refers string
	// neededBy lists the keys whose change needs this secret. A creation needs all secrets.
	neededBy []string
	// checkSecret reports a secret that the cluster would refuse, without quoting it. It may be nil.
	checkSecret func(v values, secret string) error
	// same replaces the comparison of the texts.
	same func(want, have string) bool
}

// root is the kind of the file. Its children are in the order of their creation. Users precede volumes, because a prefix
// that already has volumes is refused.
var root = &kind{noun: "the file", children: []*kind{
	pools, repositories, users, defaultSchedules, volumes, hostGroups, schedules, channels, settings,
}}

func (k *kind) field(key string) *field {
	if i := slices.IndexFunc(k.fields, func(f field) bool { return f.key == key }); i >= 0 {
		return &k.fields[i]
	}
	return nil
}

func (k *kind) child(section string) *kind {
	if i := slices.IndexFunc(k.children, func(c *kind) bool { return c.section == section }); i >= 0 {
		return k.children[i]
	}
	return nil
}

// values maps keys to canonical text. A label has the key labelPrefix + KEY.
type values map[string]string

// object is an object in the file or in the cluster.
type object struct {
	kind     *kind
	parent   *object
	name     string
	values   values
	sections map[string]*section

	// line and lines say where the object and its keys are in the file.
	line  int
	lines map[string]int
	// secrets has the content of the secrets that its change needs.
	secrets map[string]string
	// unfinished is what an interrupted run has left to do, although no key differs.
	unfinished *Difference

	// foreign marks an object of the cluster that something else manages. It is neither printed nor pruned.
	foreign bool
	// kept is why pruning leaves it, or empty.
	kept string
	// harm is an effect of its removal to which the user has to agree, or empty.
	harm string
	// locked is why it must not be updated, or empty.
	locked string
	// hasSnapshots marks a volume whose reservation may have to wait for a count of its blocks.
	hasSnapshots bool
	// implied is a key that is not printed, because its value follows from the others.
	implied string
}

// String names the object in a message.
func (o *object) String() string {
	switch {
	case o.kind.name == nil:
		return o.kind.noun
	case o.parent.parent != nil:
		return o.kind.noun + " " + o.name + " of " + o.parent.name
	}
	return o.kind.noun + " " + o.name
}

// section holds the objects of one kind below a parent, in order.
type section struct {
	kind    *kind
	parent  *object
	objects []*object
	byName  map[string]*object
}

// open adds an empty section.
func (o *object) open(k *kind) *section {
	s := &section{kind: k, parent: o, byName: map[string]*object{}}
	if o.sections == nil {
		o.sections = map[string]*section{}
	}
	o.sections[k.section] = s
	return s
}

func (s *section) add(name string, v values) *object {
	o := &object{kind: s.kind, parent: s.parent, name: name, values: v}
	s.objects = append(s.objects, o)
	s.byName[name] = o
	return o
}

// find returns an object, or nil. s may be nil.
func (s *section) find(name string) *object {
	if s == nil {
		return nil
	}
	return s.byName[name]
}

// all returns the objects. s may be nil.
func (s *section) all() []*object {
	if s == nil {
		return nil
	}
	return s.objects
}
