package scsi

// Name returns the name of a command as the standards write it, e.g. "READ(10)", or "" for an unknown one.
func Name(cdb []byte) string {
	if len(cdb) == 0 {
		return ""
	}
	if o, _ := allOperations.find(cdb); o != nil {
		return o.name
	}
	return ""
}

// serviceAction returns the service action, 0 when there is none.
func (o *operation) serviceAction() uint16 {
	if !o.action {
		return 0
	}
	return uint16(o.usage[1] & serviceActionMask)
}
