package console

import (
	"slices"
	"strings"
)

// boxNameMax bounds a name in a box of the diagram, in characters.
const boxNameMax = 18

// shortName omits the middle of a name that does not fit into a box.
func shortName(name string) string {
	r := []rune(name)
	if len(r) <= boxNameMax {
		return name
	}
	return string(r[:boxNameMax/2]) + "…" + string(r[len(r)-boxNameMax/2+1:])
}

// hostLabels returns a function that gives the host at an index a short name that tells it from the others. It is the first
// of these that no other host has: the readable name, the alias, the name without its naming authority and domain, the name
// without its naming authority, and the name from where it differs.
func hostLabels(hosts []*host) func(int) string {
	choices := make([][]string, len(hosts))
	users := map[string]int{}
	for i, h := range hosts {
		own := h.Name
		if _, after, ok := strings.Cut(h.Name, ":"); ok {
			own = after
		}
		alias, _, _ := strings.Cut(h.Alias, ".")
		first, _, _ := strings.Cut(own, ".")
		for _, c := range []string{shortName(h.Label), shortName(alias), shortName(first), shortName(own)} {
			if c != "" && !slices.Contains(choices[i], c) {
				choices[i] = append(choices[i], c)
				users[c]++
			}
		}
	}
	return func(i int) string {
		for _, c := range choices[i] {
			if users[c] == 1 {
				return c
			}
		}
		return differingPart(hosts, i)
	}
}

// differingPart returns the part of a host's name around the last character that is needed to tell it from the others.
func differingPart(hosts []*host, i int) string {
	name := []rune(hosts[i].Name)
	common := 0
	for k, h := range hosts {
		n := 0
		other := []rune(h.Name)
		for k != i && n < min(len(name), len(other)) && name[n] == other[n] {
			n++
		}
		common = max(common, n)
	}
	from := max(common-boxNameMax/2, 0)
	to := min(from+boxNameMax-2, len(name))
	part := string(name[from:to])
	if from > 0 {
		part = "…" + part
	}
	if to < len(name) {
		part += "…"
	}
	return part
}
