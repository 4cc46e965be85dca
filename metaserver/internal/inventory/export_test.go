package inventory

import "cmp"

// Address returns the address that a machine's supervisor has reported last, in any term, or "" if there is none.
func (v *Inventory) Address(machine string) string {
	v.mu.RLock()
	defer v.mu.RUnlock()
	if s := v.mu.supervisors[machine]; s != nil {
		return s.GetAddress()
	}
	return cmp.Or(v.mu.stored[machine], &Record{}).Address
}
