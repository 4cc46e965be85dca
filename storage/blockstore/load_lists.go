package blockstore

// lists finds the volumes whose change lists are complete. Without the marker, none are.
func (l *loader) lists() error {
	x := l.s.index
	valid, err := x.HasLists()
	if err != nil {
		return err
	}
	if !valid {
		return x.ResetLists()
	}
	listed, err := x.Listed()
	if err != nil {
		return err
	}
	for _, v := range listed {
		c := l.live[v.Incarnation] // dropOrphans has deleted the others
		c.leaves.Complete[v.Volume] = true
		if !checkSummary {
			continue
		}
		if err := x.CheckLists(v.Incarnation, v.Volume, c.leaves.Versions[v.Volume]); err != nil {
			return err
		}
	}
	return nil
}
