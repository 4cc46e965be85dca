package action

// Remedy is what to do about a problem, as a list of steps in the order of preference. A step is an instruction or an
// alternative to the ones before it, with the sentences that explain it. Its wording never decides where a step ends.
type Remedy []Text

// Text returns the steps as one text.
func (r Remedy) Text() Text { return Join(r, " ") }

// Plain returns the steps as one text for a reader.
func (r Remedy) Plain() string { return r.Text().Plain() }

// Empty reports whether the remedy has no steps.
func (r Remedy) Empty() bool { return len(r) == 0 }

// Or returns the remedy, or other if it is empty.
func (r Remedy) Or(other Remedy) Remedy {
	if r.Empty() {
		return other
	}
	return r
}

// Fill is Text.Fill for each step.
func (r Remedy) Fill(values map[string]any) (out Remedy) {
	for _, step := range r {
		out = append(out, step.Fill(values))
	}
	return out
}
