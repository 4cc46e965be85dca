package console

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"iter"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/net/html"
)

// The functions in this file edit a rendered page, so that no template has to take care of what all forms need.

// postForm matches the start of a form that changes something. Templates escape the angle brackets in values.
var postForm = regexp.MustCompile(`<form\b[^>]* method="post"[^>]*>`)

// withSharedFields adds the key, and the volume that the page is about, to each form that changes something.
func (v *visit) withSharedFields(page string) string {
	const field = `<input type="hidden" name="%s" value="%s">`
	fields := fmt.Sprintf(field, keyField, rand.Text())
	if v.shownVolume != nil {
		fields += fmt.Sprintf(field, volumeField, html.EscapeString(volumeValue(v.shownVolume)))
	}
	return postForm.ReplaceAllStringFunc(page, func(tag string) string { return tag + fields })
}

// withRefusedForm restores the entries of the form that was posted, and moves the page's error into it.
func withRefusedForm(page string, posted url.Values) (string, error) {
	root, err := html.Parse(strings.NewReader(page))
	if err != nil {
		return "", err
	}
	var form, notice *html.Node
	for n := range elements(root) {
		if attribute(n, "id") == "refusal" {
			notice = n
		}
		if form == nil && n.Data == "form" && wasPosted(n, posted) {
			form = n
		}
	}
	if form == nil || notice == nil {
		return page, nil
	}
	for n := range elements(form) {
		restoreEntry(n, posted)
	}
	live := false
	for n := range form.Ancestors() {
		live = live || hasAttribute(n, "data-live")
		if n.Data == "details" {
			setFlag(n, "open", true)
		}
	}
	if !live { // a refresh would remove the error
		moveInto(form, notice)
	}
	var out strings.Builder
	err = html.Render(&out, root)
	return out.String(), err
}

// stateFields are the hidden fields that can differ between a form and its return after a refusal.
var stateFields = []string{versionField, volumeField, "confirmed", "shown"}

// wasPosted reports whether a form has the posted action, and the same subject in its hidden fields.
func wasPosted(form *html.Node, posted url.Values) bool {
	found := false
	for n := range elements(form) {
		name := attribute(n, "name")
		same := slices.Contains(posted[name], attribute(n, "value"))
		switch {
		case name == "do":
			found = found || same
		case attribute(n, "type") == "hidden" && posted.Has(name) && !same && !slices.Contains(stateFields, name):
			return false
		}
	}
	return found
}

// confirmationFields are those in which the visitor vouches for what the page has shown.
var confirmationFields = []string{"typed", "confirmed", "attached"}

// restoreEntry gives a control its posted value. Secrets never appear in a page, and a confirmation has to be given again.
func restoreEntry(n *html.Node, posted url.Values) {
	name := attribute(n, "name")
	kind := attribute(n, "type")
	switch {
	case kind == "hidden", kind == "password", hasAttribute(n, "data-secret"), slices.Contains(confirmationFields, name):
	case kind == "checkbox", kind == "radio" && posted.Has(name):
		value := "on"
		if hasAttribute(n, "value") {
			value = attribute(n, "value")
		}
		setFlag(n, "checked", slices.Contains(posted[name], value))
	case !posted.Has(name):
	case n.Data == "input":
		setAttribute(n, "value", posted.Get(name))
	case n.Data == "textarea":
		if n.FirstChild == nil {
			n.AppendChild(&html.Node{Type: html.TextNode})
		}
		n.FirstChild.Data = posted.Get(name)
	case n.Data == "select":
		for option := range elements(n) {
			value := attribute(option, "value")
			if !hasAttribute(option, "value") {
				value = cmp.Or(option.FirstChild, &html.Node{}).Data
			}
			setFlag(option, "selected", slices.Contains(posted[name], value))
		}
	}
}

// moveInto puts a notice at the top of a form, below its heading. The focus makes the browser scroll there.
func moveInto(form, notice *html.Node) {
	before := form.FirstChild
	for n := range elements(form) {
		if n.Data == "h2" && n.Parent == form {
			before = n.NextSibling
		}
		break
	}
	notice.Parent.RemoveChild(notice)
	form.InsertBefore(notice, before)
	setAttribute(notice, "tabindex", "-1")
	setFlag(notice, "autofocus", true)
}

// elements yields the elements below a node.
func elements(root *html.Node) iter.Seq[*html.Node] {
	return func(yield func(*html.Node) bool) {
		for n := range root.Descendants() {
			if n.Type == html.ElementNode && !yield(n) {
				return
			}
		}
	}
}

func attribute(n *html.Node, name string) string {
	for _, a := range n.Attr {
		if a.Key == name {
			return a.Val
		}
	}
	return ""
}

func hasAttribute(n *html.Node, name string) bool {
	return slices.ContainsFunc(n.Attr, func(a html.Attribute) bool { return a.Key == name })
}

func setAttribute(n *html.Node, name, value string) {
	if at := slices.IndexFunc(n.Attr, func(a html.Attribute) bool { return a.Key == name }); at >= 0 {
		n.Attr[at].Val = value
		return
	}
	n.Attr = append(n.Attr, html.Attribute{Key: name, Val: value})
}

// setFlag adds or removes an attribute without a value.
func setFlag(n *html.Node, name string, on bool) {
	if on {
		setAttribute(n, name, "")
		return
	}
	n.Attr = slices.DeleteFunc(n.Attr, func(a html.Attribute) bool { return a.Key == name })
}
